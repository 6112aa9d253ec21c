package io.ssgovern.spring.limits;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.LimitRule;
import java.util.Map;

/**
 * This process's part of a divided limit: a bucket that fills at its share of the rate, so that no
 * call waits for a node. Mirrors {@code rules/quota/share_bucket.py}. The owner holds a lock.
 *
 * <p>Invariant: apart from its first tokens, it admits only calls that its shares have earned.
 */
final class ShareBucket {
  /** Shares and demands are in millionths of the limit. */
  private static final double WHOLE = 1_000_000;

  private static final double DEMAND_MAX = 1000 * WHOLE;
  private static final double CAPACITY_MIN = 3;
  private static final double DEMAND_MEMORY_S = 0.3;
  private static final double IDLE_S = 1;

  /** Whether the process must report. A call sets this, and the last report clears it. */
  boolean isActive;

  private Bucket whole;
  private boolean hasGrant;
  private double granted;
  private double due;
  private double holders = 1;

  /** Negative while calls queue, or while the process repays calls that it admitted early. */
  private double tokens;

  /** The part of the burst that the process was given at its start, without earning it. */
  private double burstPart;

  private double filledS;
  private double calledS;
  private double reportedS;
  private double leaseEndsS;
  private boolean isCutOff;
  private long calls;
  private double demandPerS;

  ShareBucket(LimitRule rule) {
    configure(rule);
  }

  void configure(LimitRule rule) {
    whole = new Bucket(rule);
    tokens = Math.max(Math.min(tokens, capacity()), -whole.capacity);
  }

  Ticket take(double nowS) {
    if (!isActive) {
      activate(nowS);
    }
    calls++;
    calledS = nowS;
    if (nowS >= leaseEndsS && !whole.keepsShare()) {
      return whole.openOrClosed();
    }
    fill(nowS);
    Ticket ticket = null;
    if (tokens < 1) {
      // Calls queue for the due share, because a process that has just joined may hold none.
      double delayS = (1 - tokens) / (whole.callsPerS * (hasGrant ? due / WHOLE : share()));
      if (delayS > whole.waitS) {
        return Ticket.rejection(Math.min(delayS, Bucket.LEASE_S));
      }
      ticket = Ticket.delay(delayS);
    }
    tokens--;
    return ticket;
  }

  void refund() {
    tokens = Math.min(tokens + 1, capacity());
    calls = Math.max(0, calls - 1);
  }

  /** Returns the next report. One of the three methods below must receive its outcome. */
  Map<String, Object> report(double nowS) {
    fill(nowS);
    double idleS = nowS - calledS;
    // A process starts with a full bucket, so leaving earlier would give it a new burst.
    if (idleS >= IDLE_S && (tokens >= capacity() || idleS >= whole.capacity / whole.callsPerS)) {
      isActive = false;
      return Json.object("demand", 0L, "held", 0L, "leaves", true);
    }
    double seconds = nowS - reportedS;
    if (seconds > 0) {
      demandPerS += (calls / seconds - demandPerS) * (1 - Math.exp(-seconds / DEMAND_MEMORY_S));
      calls = 0;
      reportedS = nowS;
    }
    long demand = (long) Math.min(Math.ceil(WHOLE * demandPerS / whole.callsPerS), DEMAND_MAX);
    return Json.object("demand", demand, "held", hasGrant ? (long) granted : 0L, "leaves", false);
  }

  /** The lease counts from {@code sentS}, so that it ends here before it ends at the primary. */
  void onGrant(Json grant, double sentS, double nowS) {
    fill(nowS);
    // A recovering primary does not know all holders yet.
    holders = Math.max(grant.flag("recovering") ? holders : 1, grant.number("holders"));
    granted = grant.number("share");
    due = grant.number("due");
    boolean isFirst = !hasGrant;
    hasGrant = true;
    isCutOff = false;
    if (isFirst || grant.flag("cold")) {
      // Processes that start together divide one burst. A contended limit has none for later ones.
      double part = grant.flag("cold") || !grant.flag("contended") ? 1 / holders : 0;
      // A larger debt would make the process reject all calls for long.
      tokens = Math.max(tokens + (part - burstPart) * whole.burst, Math.min(tokens, -capacity()));
      burstPart = part;
    }
    leaseEndsS = sentS + Bucket.LEASE_S;
  }

  void onLeft() {
    hasGrant = false;
    isCutOff = false;
  }

  /** Keeps the last share. If the primary rejects reports, the lease ends at once. */
  void onFailure(boolean isFinal) {
    isCutOff = true;
    leaseEndsS = isFinal ? Double.NEGATIVE_INFINITY : leaseEndsS;
  }

  private double share() {
    return hasGrant ? granted / WHOLE : 1 / holders;
  }

  /** A process with little demand keeps an equal part of the burst, for its next batch of calls. */
  private double capacity() {
    double part = Math.max(share(), 1 / holders);
    return Math.max(whole.burst * part, Math.min(whole.burst, CAPACITY_MIN));
  }

  private void activate(double nowS) {
    isActive = true;
    filledS = nowS;
    reportedS = nowS;
    tokens = capacity();
    burstPart = 1 / holders;
    calls = 0;
    demandPerS = 0;
    leaseEndsS = isCutOff ? leaseEndsS : nowS + Bucket.LEASE_S;
  }

  private void fill(double nowS) {
    tokens = Math.min(tokens + (nowS - filledS) * whole.callsPerS * share(), capacity());
    filledS = nowS;
  }
}
