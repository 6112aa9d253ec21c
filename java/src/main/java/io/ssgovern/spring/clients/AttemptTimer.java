package io.ssgovern.spring.clients;

import io.ssgovern.spring.runtime.Daemons;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Ends the attempts of a blocking call when their time is over, by interrupting the calling thread.
 *
 * <p>A socket's timeout does not cover the other waits of a client, such as that for a pooled
 * connection, or Apache's pause after a {@code Retry-After}. An interrupt ends those, but not the
 * read of a socket, so such a client also needs a timeout or {@link #onExpiry}.
 *
 * <p>Invariant: the thread is interrupted only during an attempt, and {@link #stop} clears that.
 */
final class AttemptTimer {
  private static final ScheduledThreadPoolExecutor TIMER = Daemons.timer("ssgovern-timeout");

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
  }

  private final Thread caller = Thread.currentThread();

  /** Null between attempts. */
  private ScheduledFuture<?> expiry;

  private Runnable abort;
  private long timeoutMs;
  private long endsNs;
  private boolean hasInterrupted;

  /** Starts the time of an attempt. 0 stands for no limit. */
  synchronized void start(long limitMs) {
    timeoutMs = limitMs;
    if (limitMs > 0) {
      endsNs = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(limitMs);
      expiry = TIMER.schedule(this::expire, limitMs, TimeUnit.MILLISECONDS);
    }
  }

  /** Sets the task that closes the attempt's connection. It runs at once if the time is over. */
  synchronized void onExpiry(Runnable task) {
    abort = task;
    if (isOver()) {
      task.run();
    }
  }

  /** Ends an attempt in the calling thread. Returns its limit if it has run out, and else 0. */
  synchronized long stop() {
    final long exceededMs = isOver() ? timeoutMs : 0;
    if (expiry != null) {
      expiry.cancel(false);
    }
    if (hasInterrupted) {
      Thread.interrupted();
    }
    expiry = null;
    abort = null;
    hasInterrupted = false;
    return exceededMs;
  }

  private boolean isOver() {
    return expiry != null && System.nanoTime() - endsNs >= 0;
  }

  private synchronized void expire() {
    if (!isOver()) {
      return;
    }
    // An interrupt by the application must outlive the attempt.
    if (!caller.isInterrupted()) {
      hasInterrupted = true;
      caller.interrupt();
    }
    if (abort != null) {
      abort.run();
    }
  }
}
