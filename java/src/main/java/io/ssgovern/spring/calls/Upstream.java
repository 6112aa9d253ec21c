package io.ssgovern.spring.calls;

import java.util.concurrent.atomic.AtomicInteger;

/** What this process knows about one instance, for as long as the instance stays listed. */
final class Upstream {
  /** The attempts that an instance must serve after a refusal before its low load counts again. */
  static final int REFUSAL_MEMORY = 10;

  final String address;
  final AtomicInteger inFlight = new AtomicInteger();

  /** Counts down after each refused or failed attempt. It is an estimate, so races do no harm. */
  volatile int distrust;

  /** Whether the last failed attempt was accepted, and then got no answer in time. */
  volatile boolean hasTimedOut;

  /** The end of the Retry-After that came with the instance's last 503. */
  volatile double restsUntilS = Double.NEGATIVE_INFINITY;

  /** When the instance became available, for its warm-up. */
  volatile double sinceS;

  /** For round robin, how far it is behind its share; NaN at first. Guarded by the callee. */
  double credit = Double.NaN;

  boolean isHealthy;

  Upstream(String address, double sinceS) {
    this.address = address;
    this.sinceS = sinceS;
  }
}
