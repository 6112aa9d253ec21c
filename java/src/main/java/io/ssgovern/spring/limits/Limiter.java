package io.ssgovern.spring.limits;

import io.ssgovern.spring.rules.LimitRule;

/** The counters of one limit rule. Mirrors {@code calls/limiters/}. Safe for any thread. */
public interface Limiter {
  /** Returns null if the call is admitted now. */
  Ticket take(String key, double nowS);

  /** Ends a call's wait, and returns whether the call is admitted. */
  default boolean endWait(String key, Ticket ticket) {
    return ticket.isGranted;
  }

  /** Undoes an admission, because the call is not made. */
  void refund(String key);

  /** Notes that an admitted call has ended. */
  default void release(String key, double nowS, double durationS) {}

  /** Applies new settings, and keeps the counts. */
  void configure(LimitRule rule, double nowS);

  /** Notes that the rule is gone. */
  default void close() {}
}
