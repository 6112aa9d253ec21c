package io.ssgovern.spring.reporting;

import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.DistributionSummary;
import io.micrometer.core.instrument.FunctionCounter;
import io.micrometer.core.instrument.FunctionTimer;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.LongTaskTimer;
import io.micrometer.core.instrument.Meter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Metrics;
import io.micrometer.core.instrument.Tag;
import io.micrometer.core.instrument.TimeGauge;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import io.micrometer.core.instrument.distribution.CountAtBucket;
import io.micrometer.core.instrument.distribution.HistogramSnapshot;
import io.micrometer.core.instrument.push.PushMeterRegistry;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import io.ssgovern.spring.records.Proto;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.BeanFactory;

/**
 * Sends the application's own meters of Micrometer as OTLP's running totals.
 *
 * <p>It reads a registry that the application has. A further one would put a composite in front of
 * every meter, whose readings may then come from either.
 */
final class Meters {
  private static final Log LOG = LogFactory.getLog(Meters.class);
  private static final int SERIES_MAX = 10_000;
  private static final int CUMULATIVE = 2;

  /** The meters of frameworks that the reports replace, or that would crowd out the others. */
  private static final Pattern OF_FRAMEWORKS =
      Pattern.compile(
          "(jvm|process|system|disk|http[.](server|client)|logback|log4j2|tomcat|jetty|undertow"
              + "|application[.](ready|started)|spring|loadbalancer|reactor|dubbo|kafka"
              + "|ssgovern)[.]");

  private final MeterRegistry registry;
  private final Delivery delivery;
  private final long startNs = 1_000_000 * ManagementFactory.getRuntimeMXBean().getStartTime();
  private final AtomicBoolean isSending = new AtomicBoolean();
  private boolean hasWarned;

  private Meters(MeterRegistry registry, Delivery delivery) {
    this.registry = registry;
    this.delivery = delivery;
  }

  /** Returns null if the application sends its meters by OTLP itself, or none can be read. */
  static Meters of(BeanFactory beans, Delivery delivery) {
    List<MeterRegistry> all = new ArrayList<>();
    beans.getBeanProvider(MeterRegistry.class).forEach(candidate -> addLeaves(candidate, all));
    addLeaves(Metrics.globalRegistry, all);
    if (all.stream()
        .anyMatch(candidate -> isNamed(candidate, "Otlp") || isNamed(candidate, "OpenTelemetry"))) {
      LOG.info("not sending Micrometer's meters, because the application sends them by OTLP");
      return null;
    } else if (all.isEmpty()) {
      // Without Actuator, the meters of the class Metrics have no registry that keeps their values.
      all.add(new SimpleMeterRegistry());
      Metrics.addRegistry(all.get(0));
    }
    all.removeIf(
        candidate -> candidate instanceof PushMeterRegistry || isNamed(candidate, "Statsd"));
    if (all.isEmpty()) {
      LOG.warn(
          "not sending Micrometer's meters, because no registry keeps running totals: add a bean of"
              + " the type SimpleMeterRegistry");
    }
    return all.isEmpty() ? null : new Meters(all.get(0), delivery);
  }

  /** Does nothing while an earlier call lasts. */
  void send(Map<String, String> resource) {
    if (isSending.getAndSet(true)) {
      return;
    }
    try {
      List<Meter> own = new ArrayList<>(registry.getMeters());
      own.removeIf(meter -> OF_FRAMEWORKS.matcher(meter.getId().getName()).lookingAt());
      if (own.size() > SERIES_MAX) {
        warnOnce("sending only " + SERIES_MAX + " of " + own.size() + " meters: use fewer tags");
        own.subList(SERIES_MAX, own.size()).clear();
      }
      if (!own.isEmpty()) {
        byte[] request = request(resource, own);
        delivery.sendMetrics(() -> request);
      }
    } catch (IOException e) {
      // The next totals include these, and the reports warn of a lasting fault.
      LOG.debug("cannot send Micrometer's meters: " + e);
    } finally {
      isSending.set(false);
    }
  }

  private byte[] request(Map<String, String> resource, List<Meter> meters) {
    Proto described = new Proto();
    resource.forEach((name, value) -> described.message(1, pair(name, value)));
    Proto scope = new Proto();
    long nowNs = 1_000_000 * System.currentTimeMillis();
    for (Meter meter : meters) {
      try {
        scope.message(2, metric(meter, new Proto().fixed(2, startNs).fixed(3, nowNs)));
      } catch (RuntimeException e) {
        warnOnce("cannot read the meter " + meter.getId().getName() + ": " + e);
      }
    }
    return new Proto().message(1, new Proto().message(1, described).message(2, scope)).toBytes();
  }

  private Proto metric(Meter meter, Proto point) {
    Meter.Id id = meter.getId();
    boolean isTimer = meter instanceof Timer || meter instanceof FunctionTimer;
    boolean isHistogram = isTimer || meter instanceof DistributionSummary;
    String unit = meter instanceof LongTaskTimer ? "" : Objects.toString(id.getBaseUnit(), "");
    Proto metric =
        new Proto().text(1, id.getName()).text(2, Objects.toString(id.getDescription(), ""));
    metric.text(3, isTimer || meter instanceof TimeGauge ? "s" : unit);
    for (Tag tag : id.getTagsAsIterable()) {
      point.message(isHistogram ? 9 : 7, pair(tag.getKey(), tag.getValue()));
    }
    if (isHistogram) {
      return metric.message(
          9, new Proto().message(1, histogram(meter, point)).number(2, CUMULATIVE));
    }
    Proto data = new Proto().message(1, point.real(4, valueOf(meter)));
    return meter instanceof Counter || meter instanceof FunctionCounter
        ? metric.message(7, data.number(2, CUMULATIVE).flag(3, true))
        : metric.message(5, data);
  }

  private static double valueOf(Meter meter) {
    if (meter instanceof TimeGauge) {
      return ((TimeGauge) meter).value(TimeUnit.SECONDS);
    } else if (meter instanceof Gauge) {
      return ((Gauge) meter).value();
    }
    // The first measurement is a counter's total, or the number of a long task's runs.
    return meter.measure().iterator().next().getValue();
  }

  private Proto histogram(Meter meter, Proto point) {
    if (meter instanceof FunctionTimer) {
      FunctionTimer timer = (FunctionTimer) meter;
      return point.fixed(4, (long) timer.count()).real(5, timer.totalTime(TimeUnit.SECONDS));
    }
    boolean isTimer = meter instanceof Timer;
    HistogramSnapshot all =
        isTimer ? ((Timer) meter).takeSnapshot() : ((DistributionSummary) meter).takeSnapshot();
    double scale = isTimer ? 1e9 : 1;
    point.fixed(4, all.count()).real(5, all.total() / scale);
    // The buckets of other registries cover only the last minutes.
    if (isNamed(registry, "Prometheus") && all.histogramCounts().length > 0) {
      long below = 0;
      for (CountAtBucket bucket : all.histogramCounts()) {
        long upTo = Math.max(below, Math.min((long) bucket.count(), all.count()));
        point.fixed(6, upTo - below).real(7, bucket.bucket() / scale);
        below = upTo;
      }
      point.fixed(6, all.count() - below);
    }
    return point;
  }

  private void warnOnce(String warning) {
    if (!hasWarned) {
      hasWarned = true;
      LOG.warn(warning);
    }
  }

  private static Proto pair(String name, String value) {
    return new Proto().text(1, name).message(2, new Proto().text(1, value));
  }

  private static boolean isNamed(MeterRegistry registry, String part) {
    return registry.getClass().getName().contains(part);
  }

  private static void addLeaves(MeterRegistry registry, List<MeterRegistry> found) {
    if (registry instanceof CompositeMeterRegistry) {
      ((CompositeMeterRegistry) registry).getRegistries().forEach(child -> addLeaves(child, found));
    } else {
      found.add(registry);
    }
  }
}
