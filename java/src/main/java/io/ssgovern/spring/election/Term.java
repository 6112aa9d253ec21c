package io.ssgovern.spring.election;

import io.ssgovern.spring.json.Json;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongSupplier;
import org.aopalliance.intercept.MethodInvocation;

/** One period in which this process leads. It is held until a time of the process's own clock. */
public final class Term {
  private static final int RENEWALS_PER_LEASE = 4;
  private static final ThreadLocal<Term> OF_THREAD = new ThreadLocal<>();

  /** The number of running application contexts that can elect. */
  static final AtomicInteger ELECTIONS = new AtomicInteger();

  public final long token;
  final String lease;

  private final LongSupplier nowNs;
  private volatile long untilNs;
  private volatile long renewAtNs;
  private volatile String obstacle = "";

  Term(long token, String lease, LongSupplier nowNs) {
    this.token = token;
    this.lease = lease;
    this.nowNs = nowNs;
    untilNs = nowNs.getAsLong();
  }

  /** Returns a term that never ends, for a process that takes part in no election. */
  private static Term endless() {
    Term term = new Term(0, "", () -> 0);
    term.untilNs = 1;
    return term;
  }

  /** Returns the term of the method that this thread runs. Throws IllegalStateException. */
  public static Term ofThread() {
    Term term = OF_THREAD.get();
    if (term == null && ELECTIONS.get() == 0) {
      return endless();
    } else if (term == null) {
      throw new IllegalStateException(
          "this thread runs no @LeaderOnly method: Spring intercepts only calls from other beans");
    }
    return term;
  }

  /** Whether the lease is valid, and no handover has begun. */
  public boolean isHeld() {
    return obstacle.isEmpty() && nowNs.getAsLong() - untilNs < 0;
  }

  /** Runs a method with this as its thread's term. */
  Object run(MethodInvocation call) throws Throwable {
    OF_THREAD.set(this);
    try {
      return call.proceed();
    } finally {
      OF_THREAD.remove();
    }
  }

  static boolean isRunning() {
    return OF_THREAD.get() != null;
  }

  /** Counts from the sending of the request, because the node has renewed the lease later. */
  void extend(long sentNs, Json response) {
    long validNs = TimeUnit.MILLISECONDS.toNanos((long) response.number("valid_ms"));
    handOver(response.text("obstacle"));
    untilNs = sentNs + validNs;
    renewAtNs = sentNs + validNs / RENEWALS_PER_LEASE;
  }

  boolean isRenewalDue() {
    return nowNs.getAsLong() - renewAtNs >= 0;
  }

  /** Keeps the first reason for the rest of the term. An empty one changes nothing. */
  synchronized void handOver(String reason) {
    obstacle = obstacle.isEmpty() ? reason : obstacle;
  }

  String obstacle() {
    return obstacle;
  }
}
