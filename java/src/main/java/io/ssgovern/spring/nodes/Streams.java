package io.ssgovern.spring.nodes;

import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Opens this process's stream and sends its heartbeats, or decides that the process must poll.
 *
 * <p>A failed upgrade says little about its cause. So polls follow until one is answered, and they
 * deal with an overload or a rejected token. Only the poll's thread calls this, but for {@link
 * #stop}.
 */
final class Streams {
  private static final Log LOG = LogFactory.getLog(Streams.class);

  /** The mean time until a proxy that has prevented the upgrade is tried again. */
  private static final long RETRY_NS = TimeUnit.SECONDS.toNanos(60);

  private final Nodes nodes;
  private final Runnable restartPoll;
  private final ScheduledExecutorService timer = Daemons.timer("ssgovern-heartbeat");
  private volatile StreamPoll current;
  private boolean needsPoll;
  private long retryAtNs = System.nanoTime();

  /** Why the last upgrade failed, if waiting will not help. */
  private String refusal;

  private boolean hasWarned;

  Streams(Nodes nodes, Runnable restartPoll) {
    this.nodes = nodes;
    this.restartPoll = restartPoll;
    long periodMs = NodeStream.HEARTBEAT.toMillis();
    timer.scheduleWithFixedDelay(this::beat, periodMs, periodMs, TimeUnit.MILLISECONDS);
  }

  /** Returns the stream to a node, or null if the process must poll it. */
  StreamPoll to(Address node, String path) throws IOException {
    StreamPoll open = current;
    if (open != null && open.stream.node == node) {
      return open;
    }
    close();
    if (needsPoll || System.nanoTime() - retryAtNs < 0) {
      return null;
    }
    try {
      open = new StreamPoll(nodes.openStream(node, path));
    } catch (IOException e) {
      onFailure(e);
      return null;
    } catch (NoClassDefFoundError e) {
      onFailure(new NodeStream.RefusedException(0, "the class " + e.getMessage() + " is missing"));
      return null;
    }
    current = open;
    if (timer.isShutdown()) {
      close();
    }
    return open;
  }

  private void onFailure(IOException failure) throws IOException {
    Throwable cause = failure.getCause();
    needsPoll = !(cause instanceof ConnectException);
    if (failure instanceof NodeStream.RefusedException) {
      int status = ((NodeStream.RefusedException) failure).status;
      refusal = status == 401 || status == 503 ? null : failure.getMessage();
    } else if (!needsPoll
        || cause instanceof SocketTimeoutException
        || failure instanceof Nodes.OverloadedException) {
      // A poll of this node would fail in the same way.
      throw failure;
    } else {
      refusal = cause instanceof SSLException ? cause.toString() : null;
    }
  }

  /** Called when a node has answered a poll that was no part of a stream. */
  void onPolled() {
    if (refusal != null) {
      retryAtNs = System.nanoTime() + RETRY_NS / 2 + ThreadLocalRandom.current().nextLong(RETRY_NS);
      if (!hasWarned) {
        LOG.warn(
            "cannot open a WebSocket to the nodes ("
                + refusal
                + "), and polling instead. If this process dies, it stays listed until its lease"
                + " ends. Let the proxy in front of the nodes pass the header Upgrade on, or"
                + " upgrade the nodes");
      }
      hasWarned = true;
    }
    needsPoll = false;
    refusal = null;
  }

  private void beat() {
    StreamPoll open = current;
    if (open != null && open.stream.token.equals(nodes.token())) {
      open.beat(restartPoll);
    } else if (open != null) {
      // The next stream has the new token.
      open.stream.close();
    }
  }

  /** Ends the present stream, if there is one. */
  void close() {
    StreamPoll open = current;
    current = null;
    if (open != null) {
      open.stream.close();
    }
  }

  void stop() {
    timer.shutdownNow();
    close();
  }
}
