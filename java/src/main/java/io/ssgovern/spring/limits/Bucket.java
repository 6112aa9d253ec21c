package io.ssgovern.spring.limits;

import io.ssgovern.spring.rules.LimitRule;

/** The settings of a shared limit's token bucket. Mirrors {@code rules/quota/bucket.py}. */
final class Bucket {
  /** How long a share lasts without contact to the primary. */
  static final double LEASE_S = 1;

  private static final double MEMORY_S = 5;
  private static final double MEMORY_CALLS = 20;
  private static final double ROUNDING = 1e-9;

  final double callsPerS;
  final double burst;
  final double waitS;

  /** The highest level: the burst, and the calls that may queue. */
  final double capacity;

  private final String alone;

  Bucket(LimitRule rule) {
    callsPerS = rule.calls / rule.perS;
    burst = rule.burst;
    waitS = rule.waitS;
    capacity = burst + waitS * callsPerS;
    alone = rule.alone;
  }

  /** Whether the process keeps to its last share while no primary answers. */
  boolean keepsShare() {
    return "last-share".equals(alone);
  }

  /** Decides a call without a primary, for a rule that does not keep its share. */
  Ticket openOrClosed() {
    return "open".equals(alone) ? null : Ticket.rejection(LEASE_S);
  }

  boolean hasRoom(double used) {
    return used + 1 <= capacity + ROUNDING;
  }

  /** Returns the time until the level {@code used} has drained to the burst. */
  double delayS(double used) {
    return Math.max(0, used - burst) / callsPerS;
  }

  double drained(double used, double seconds) {
    return Math.max(0, used - seconds * callsPerS);
  }

  /** Returns a count of recent requests, reduced for the time that has passed. */
  double faded(double asked, double seconds) {
    return asked * Math.exp(-seconds / Math.max(MEMORY_S, MEMORY_CALLS / callsPerS));
  }
}
