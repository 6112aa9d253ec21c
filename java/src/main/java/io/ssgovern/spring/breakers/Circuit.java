package io.ssgovern.spring.breakers;

import io.ssgovern.spring.rules.BreakerRule;
import java.util.HashMap;
import java.util.Map;

/**
 * The state of a breaker for one instance, method or service. Mirrors {@code
 * calls/circuit_breakers.py}.
 *
 * <p>An admitted call gets a permit, and its outcome counts only while that permit is valid.
 * Invariants: a half-open circuit admits {@code probe.calls} calls, and closes only when all have
 * succeeded. A call from before the circuit opened can neither close nor reopen it. A probe that
 * never ends is eventually replaced.
 *
 * <p>A success of a closed circuit takes no lock. Everything else holds that of the group.
 */
public final class Circuit {
  public static final long NO_PERMIT = 0;

  public final BreakerGroup group;
  public final String key;

  private final Map<Long, Double> probesEndS = new HashMap<>();
  private volatile long permit = 1;
  private volatile SlidingCount window;
  private volatile int failuresInRow;
  private volatile double openedS = Double.NEGATIVE_INFINITY;
  private volatile int openings;
  private double closedS = Double.NEGATIVE_INFINITY;
  private long issued = 1;
  private int passed;

  Circuit(BreakerGroup group, String key) {
    this.group = group;
    this.key = key;
    window = new SlidingCount(group.rule().withinS);
  }

  /** Returns the permit of all calls while the circuit is closed, and otherwise NO_PERMIT. */
  public long permit() {
    return permit;
  }

  /** Returns the present pause, which doubles each time that the circuit opens again. */
  public double openForS() {
    BreakerRule rule = group.rule();
    double doubledS = Math.scalb(rule.openForS, Math.min(openings - 1, 32));
    return Math.max(rule.openForS, Math.min(rule.longestS, doubledS));
  }

  /** Returns the time from which an open circuit admits probes. */
  public double probeAtS() {
    return openedS + openForS();
  }

  /** Whether the circuit is open, or its last call has failed. */
  public boolean isFailing() {
    return permit == NO_PERMIT || failuresInRow > 0;
  }

  /** Returns a permit for one probe of a circuit that was open, or NO_PERMIT. */
  public long admitProbe(double nowS, double patienceS) {
    if (nowS < probeAtS()) {
      return NO_PERMIT;
    }
    synchronized (group) {
      if (permit != NO_PERMIT || nowS < probeAtS()) {
        return permit;
      }
      probesEndS.values().removeIf(endS -> endS <= nowS);
      // The rule may now ask for fewer probes than have passed, and only a probe closes the
      // circuit.
      if (probesEndS.size() >= Math.max(1, group.rule().probeCalls - passed)) {
        return NO_PERMIT;
      }
      probesEndS.put(++issued, nowS + patienceS);
      return issued;
    }
  }

  /** Counts the outcome of an admitted call. */
  public void record(long given, boolean hasFailed, double nowS) {
    if (!hasFailed && given == permit) {
      window.count(nowS);
      if (failuresInRow != 0) {
        failuresInRow = 0;
      }
      return;
    }
    synchronized (group) {
      if (hasFailed && given == permit) {
        recordFailure(nowS);
      } else if (probesEndS.remove(given) == null) {
        return;
      } else if (hasFailed) {
        open(nowS, "a probe failed");
      } else if (++passed >= group.rule().probeCalls) {
        close(nowS, "its probes succeeded");
      }
    }
  }

  /** Releases the permit of a call that has ended without an outcome. */
  public void abandon(long given) {
    if (given != permit) {
      synchronized (group) {
        probesEndS.remove(given);
      }
    }
  }

  /** Admits all calls again, and forgets the earlier ones. */
  public void close(double nowS, String reason) {
    synchronized (group) {
      closedS = nowS;
      probesEndS.clear();
      failuresInRow = 0;
      window = new SlidingCount(group.rule().withinS);
      permit = ++issued;
      group.onTransition(this, reason);
    }
  }

  void configure(BreakerRule rule) {
    window.withinS = rule.withinS;
  }

  private void recordFailure(double nowS) {
    window.count(nowS);
    window.mark(nowS);
    int inRow = failuresInRow + 1;
    failuresInRow = inRow;
    long calls = window.calls(nowS);
    long failures = window.marked(nowS);
    BreakerRule rule = group.rule();
    boolean hasRatio = calls >= rule.ofAtLeast && (double) failures / calls >= rule.ratio;
    if ((inRow >= rule.inRow || hasRatio) && group.mayOpen(key)) {
      openings = nowS - closedS > rule.longestS ? 0 : openings;
      open(
          nowS,
          (inRow >= rule.inRow ? inRow + " calls in a row" : failures + " of " + calls + " calls")
              + " failed");
    }
  }

  private void open(double nowS, String reason) {
    openedS = nowS;
    openings = openings + 1;
    permit = NO_PERMIT;
    passed = 0;
    probesEndS.clear();
    group.onTransition(this, reason);
  }
}
