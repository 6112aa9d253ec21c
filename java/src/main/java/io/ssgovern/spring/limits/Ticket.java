package io.ssgovern.spring.limits;

import java.util.concurrent.CompletableFuture;

/**
 * A limit's decision to hold up a call: a rejection, or a wait.
 *
 * <p>A wait ends when the ticket is settled, or else after {@link #waitS}.
 */
public final class Ticket {
  /** The longest wait. For a rejection, the time after which to try again, or 0. */
  public final double waitS;

  public final boolean isRejection;

  /** Whether only the delay keeps the call within its rate. */
  public final boolean isDelay;

  /** Its callbacks run under a limiter's lock, so they may only hand the call to another thread. */
  public final CompletableFuture<Void> settled;

  volatile boolean isGranted;

  private Ticket(double waitS, boolean isRejection, boolean isDelay, boolean isGranted) {
    this.waitS = waitS;
    this.isRejection = isRejection;
    this.isDelay = isDelay;
    this.isGranted = isGranted;
    settled = isRejection ? null : new CompletableFuture<>();
  }

  /** Returns a wait after which the call goes on. */
  public static Ticket delay(double waitS) {
    return new Ticket(waitS, false, true, true);
  }

  static Ticket rejection(double retryAfterS) {
    return new Ticket(retryAfterS, true, false, false);
  }

  /** Returns a wait for a decision. {@code isGranted} holds if none is made in time. */
  static Ticket undecided(double waitS, boolean isGranted) {
    return new Ticket(waitS, false, false, isGranted);
  }

  /** Ends the wait with a decision. Any thread may call this. */
  public void settle(boolean isGranted) {
    this.isGranted = isGranted;
    settled.complete(null);
  }
}
