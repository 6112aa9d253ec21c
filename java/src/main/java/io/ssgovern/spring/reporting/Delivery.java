package io.ssgovern.spring.reporting;

import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.records.Outbox;
import io.ssgovern.spring.records.Proto;
import io.ssgovern.spring.reporting.Collectors.Collector;
import io.ssgovern.spring.runtime.RealRuntime;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.HttpURLConnection;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.zip.GZIPOutputStream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Sends an outbox to the collectors. Mirrors the SDK's {@code telemetry/delivery.py}.
 *
 * <p>It connects before it builds a report, because after a failed connection nothing is in doubt,
 * and any collector may be tried.
 */
final class Delivery {
  private static final Log LOG = LogFactory.getLog(Delivery.class);
  private static final int EXCHANGE_MS = 5_000;
  private static final int ANSWER_BYTES_MAX = 512;
  private static final double PAUSE_S_MIN = 0.5;
  private static final double PAUSE_S_MAX = 30;
  private static final double DOUBT_S = 900;

  /** Longer than the restart of a collector. */
  private static final double WARN_AFTER_S = 60;

  /** A collector will never accept this request. */
  private static final class RejectedException extends IOException {
    private static final long serialVersionUID = 1;

    RejectedException(String message) {
      super(message);
    }
  }

  private final Nodes nodes;
  private final Collectors collectors;
  private final Outbox outbox;

  /** For each collector that has failed, the length of its pause and the time at which it ends. */
  private final Map<String, double[]> paused = new ConcurrentHashMap<>();

  private double failingSinceS = Double.NaN;
  private String failure = "";
  private boolean hasWarned;

  Delivery(Nodes nodes, Collectors collectors, Outbox outbox) {
    this.nodes = nodes;
    this.collectors = collectors;
    this.outbox = outbox;
  }

  /**
   * Returns whether nothing is left to send.
   *
   * @param sender the fields of a report that name this process
   * @param isLast whether there is no later attempt, so that every collector is worth one
   */
  boolean deliver(byte[] sender, boolean isLast) {
    List<Collector> ready = ready(isLast);
    try {
      for (Collector collector : new ArrayList<>(ready)) {
        if (outbox.inDoubt().contains(collector.id) && !report(collector, sender)) {
          ready.remove(collector);
        }
      }
      if (!ready.isEmpty()) {
        outbox.abandonOlder(nowS() - (isLast ? 0 : DOUBT_S));
      }
      while (!ready.isEmpty() && outbox.hasUnsent()) {
        if (!report(ready.get(0), sender)) {
          ready.remove(0);
        }
      }
    } catch (RejectedException e) {
      // The collector itself may have been excluded.
      collectors.isDoubted = true;
      warnOnce("this process's telemetry is dropped: " + e.getMessage());
      return true;
    }
    if (ready.isEmpty()) {
      onHeldBack();
    }
    return !outbox.hasUnsent() && outbox.inDoubt().isEmpty();
  }

  /** Sends running totals, which need no second attempt, from any thread. */
  void sendMetrics(Supplier<byte[]> request) throws IOException {
    for (Collector collector : ready(false)) {
      post(collector, "/v1/metrics", request);
      return;
    }
  }

  private List<Collector> ready(boolean isLast) {
    List<Collector> ready = new ArrayList<>(collectors.all);
    if (!isLast || ready.stream().anyMatch(collector -> collector.isAvailable)) {
      ready.removeIf(collector -> !collector.isAvailable);
    }
    ready.removeIf(
        collector -> !isLast && paused.getOrDefault(collector.id, new double[2])[1] > nowS());
    return ready;
  }

  private boolean report(Collector collector, byte[] sender) throws RejectedException {
    try {
      post(
          collector,
          "/ssg/v1/report",
          () ->
              new Proto()
                  .fields(outbox.reportFor(collector.id, nowS()))
                  .number(3, System.currentTimeMillis())
                  .fields(sender)
                  .toBytes());
    } catch (RejectedException e) {
      outbox.abandon(collector.id);
      throw e;
    } catch (IOException e) {
      double lastS = paused.getOrDefault(collector.id, new double[2])[0];
      double pauseS = Math.min(Math.max(2 * lastS, PAUSE_S_MIN), PAUSE_S_MAX);
      paused.put(collector.id, new double[] {pauseS, nowS() + pauseS});
      collectors.isDoubted = true;
      failure = "the collector at " + collector.url + " stores nothing: " + e;
      return false;
    }
    outbox.acknowledge(collector.id);
    paused.remove(collector.id);
    if (hasWarned) {
      LOG.info("a collector stores this process's telemetry again");
    }
    hasWarned = false;
    failingSinceS = Double.NaN;
    return true;
  }

  private void post(Collector collector, String path, Supplier<byte[]> body) throws IOException {
    HttpURLConnection request = nodes.open(collector.url.resolve(path), nodes.token());
    try {
      request.setConnectTimeout(Collectors.CONNECT_MS);
      request.setReadTimeout(EXCHANGE_MS);
      request.setRequestProperty("content-type", "application/x-protobuf");
      request.setRequestProperty("content-encoding", "gzip");
      request.setRequestProperty("connection", "close");
      request.setDoOutput(true);
      request.connect();
      try (OutputStream out = new GZIPOutputStream(request.getOutputStream())) {
        out.write(body.get());
      }
      int status = request.getResponseCode();
      if (status >= 400 && status < 500 && status != 408 && status != 429) {
        throw new RejectedException(collector.url + " rejects it: " + reasonOf(request));
      } else if (status != 200) {
        throw new IOException(reasonOf(request));
      }
    } finally {
      request.disconnect();
    }
  }

  /** Reads the message of a {@code google.rpc.Status}, which follows its code and its length. */
  private static String reasonOf(HttpURLConnection request) throws IOException {
    byte[] answer = new byte[ANSWER_BYTES_MAX];
    try (InputStream in = request.getErrorStream()) {
      int length = in == null ? 0 : in.read(answer);
      int start = answer[3] < 0 ? 5 : 4;
      boolean isStatus = length > start && answer[0] == 0x08 && answer[2] == 0x12;
      return request.getResponseCode()
          + (isStatus
              ? " " + new String(answer, start, length - start, StandardCharsets.UTF_8)
              : "");
    }
  }

  /** A cluster without any collector has chosen so, and gets no warning. */
  private void onHeldBack() {
    failingSinceS = Double.isNaN(failingSinceS) ? nowS() : failingSinceS;
    String why = collectors.all.isEmpty() ? collectors.problem : failure;
    why = why.isEmpty() && !collectors.all.isEmpty() ? "every collector is down" : why;
    if (nowS() - failingSinceS >= WARN_AFTER_S && !why.isEmpty()) {
      warnOnce("this process's telemetry is held back: " + why);
    }
  }

  private void warnOnce(String warning) {
    if (!hasWarned) {
      hasWarned = true;
      LOG.warn(warning);
    }
  }

  private static double nowS() {
    return RealRuntime.INSTANCE.nowS();
  }
}
