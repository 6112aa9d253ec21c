package io.ssgovern.spring.limits;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.LimitRule;

/**
 * This process's estimates of the counters that the primary keeps for one rule. Mirrors {@code
 * rules/quota/estimates.py}. The owner holds a lock.
 *
 * <p>They reject a call without a request while its counter is certainly used up, decide it if the
 * primary does not answer, and restore a counter that the primary has lost.
 */
final class CounterEstimates {
  /** One counter as this process sees it. */
  static final class Estimate {
    double atS;

    /** A lower bound of the primary's value, to which other processes may have added. */
    double used;

    /** The same, and the calls that all processes have admitted alone since the last answer. */
    double usedAlone;

    double asked;
    double askedHere;

    /** The fraction of the counter's recent requests that came from this process. */
    double share = 1;

    /** The calls that this process has admitted since its last request. */
    long taken;
  }

  Bucket bucket;

  private final Recent<Estimate> known = new Recent<>();

  CounterEstimates(LimitRule rule) {
    configure(rule);
  }

  void configure(LimitRule rule) {
    bucket = new Bucket(rule);
    for (Estimate estimate : known.values()) {
      estimate.used = Math.min(estimate.used, bucket.capacity);
      estimate.usedAlone = Math.min(estimate.usedAlone, bucket.capacity);
    }
  }

  /** Returns a counter's estimate, brought up to date. */
  Estimate of(String counter, double nowS) {
    Estimate estimate = known.computeIfAbsent(counter, any -> new Estimate());
    double seconds = nowS - estimate.atS;
    if (seconds > 0) {
      estimate.atS = nowS;
      estimate.used = bucket.drained(estimate.used, seconds);
      estimate.usedAlone = bucket.drained(estimate.usedAlone, seconds);
      estimate.asked = bucket.faded(estimate.asked, seconds);
      estimate.askedHere = bucket.faded(estimate.askedHere, seconds);
    }
    return estimate;
  }

  /** Returns a rejection if the primary would certainly reject the call, and else null. */
  Ticket certainRejection(Estimate estimate) {
    return bucket.hasRoom(estimate.used) ? null : rejection(estimate.used);
  }

  /** Decides a call without the primary, as the rule's field {@code alone} says. */
  Ticket takeAlone(Estimate estimate) {
    if (!bucket.keepsShare()) {
      return bucket.openOrClosed();
    }
    // All processes see the same room, and on average half of the others have used it already.
    double before =
        estimate.usedAlone + Math.min((1 / estimate.share - 1) / 2, bucket.capacity - 1);
    if (!bucket.hasRoom(before)) {
      return rejection(before);
    }
    estimate.usedAlone += 1 / estimate.share;
    return admission(before + 1);
  }

  /** Returns the delay of a call that has raised its counter to this level, or null. */
  Ticket admission(double used) {
    return bucket.delayS(used) > 0 ? Ticket.delay(bucket.delayS(used)) : null;
  }

  /** Records the primary's answer. If it is late, the call was decided without it. */
  void onAnswer(String counter, Json answer, double nowS, boolean isLate) {
    Estimate estimate = of(counter, nowS);
    if (!isLate) {
      // A slow primary counts calls that were rejected here, and would never leave room for one.
      estimate.used = answer.number("used");
      estimate.usedAlone = estimate.used;
    }
    estimate.asked = Math.max(answer.number("asked"), 1);
    // The present request is always this process's own, and would inflate its share.
    double earlier = estimate.asked - 1;
    estimate.share = earlier > 0.5 ? Math.min(1, Math.max(estimate.askedHere, 0.5) / earlier) : 1;
    estimate.askedHere++;
  }

  private Ticket rejection(double used) {
    return Ticket.rejection(bucket.delayS(used + 1));
  }
}
