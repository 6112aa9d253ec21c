package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.limits.Ticket;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.LogFactory;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Waits while a call is queued for a limit, in a thread or without one. */
public final class Waits {
  private Waits() {}

  /** Blocks until the call is admitted or refused. After an interrupt, it waits no longer. */
  public static void block(GuardedCall call) {
    for (Ticket ticket = call.ticket(); ticket != null; ticket = call.ticket()) {
      CountDownLatch settled = new CountDownLatch(1);
      ticket.settled.thenRun(settled::countDown);
      try {
        settled.await(nanos(call), TimeUnit.NANOSECONDS);
        call.resume();
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        call.skipWaits();
      }
    }
  }

  /** Completes when the call is admitted or refused. If it is cancelled, the hook ends the call. */
  public static Mono<Void> reactive(GuardedCall call) {
    Ticket ticket = call.ticket();
    if (ticket == null) {
      return Mono.empty();
    }
    return completionOf(ticket.settled)
        .timeout(Duration.ofNanos(nanos(call)), Mono.empty())
        // The thread that settles a ticket holds a limiter's lock.
        .publishOn(Schedulers.parallel())
        .then(Mono.fromRunnable(call::resume))
        .then(Mono.defer(() -> reactive(call)));
  }

  /**
   * Completes with a future, which a subscriber that leaves does not cancel. Reactor rethrows a
   * subscriber's LinkageError, and a future would swallow it, so this logs it.
   */
  public static Mono<Void> completionOf(CompletableFuture<?> future) {
    return Mono.create(
        sink ->
            future
                .thenRun(sink::success)
                .exceptionally(
                    error -> {
                      LogFactory.getLog(Waits.class).error("a call failed after its wait", error);
                      return null;
                    }));
  }

  private static long nanos(GuardedCall call) {
    return (long) (call.waitS() * 1e9);
  }
}
