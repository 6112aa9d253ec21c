package io.ssgovern.spring.calls;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

/**
 * What the recent calls of one service mean for the next ones: the retry budget, and the instances
 * to leave out. Without the latter, one instance that hangs would use up the budget.
 *
 * <p>No I/O: times are passed in. The figures are the SDK's defaults. Safe for any thread.
 */
public final class Outcomes {
  private static final int WINDOW_S = 10;
  private static final int RETRIES_MIN = 10;
  private static final int FAILURES_IN_A_ROW = 5;
  private static final double PAUSE_S_MIN = 5;
  private static final double PAUSE_S_MAX = 60;

  /** The counts of one second. */
  private static final class Slice {
    long second;
    int calls;
    int retries;
  }

  /** The instances that calls should not choose now, by id. */
  static final class Avoided {
    private static final Avoided NONE = new Avoided();

    /** They have failed too often in a row. At most half of the instances. */
    final Set<String> ejected = new HashSet<>();

    /** The seconds that are left of the Retry-After which came with an instance's 503. */
    final Map<String, Double> restingS = new HashMap<>();
  }

  /** An instance whose last attempt has failed. */
  private static final class Failing {
    int failures;
    double pauseS;
    double ejectedUntilS = Double.NEGATIVE_INFINITY;
  }

  private final Slice[] slices = new Slice[WINDOW_S];
  private final Map<String, Failing> failing = new HashMap<>();
  private final Map<String, Double> restsUntilS = new HashMap<>();

  synchronized void countCall(double nowS) {
    slice(nowS).calls++;
  }

  /** Counts a retry if the budget, a share of the recent calls, allows one more. */
  public synchronized boolean spendRetry(double budget, double nowS) {
    Slice present = slice(nowS);
    int calls = 0;
    int retries = 0;
    for (Slice each : slices) {
      if (each != null && each.second > present.second - WINDOW_S) {
        calls += each.calls;
        retries += each.retries;
      }
    }
    boolean isAllowed = budget > 0 && retries + 1 <= Math.max(RETRIES_MIN, budget * calls);
    present.retries += isAllowed ? 1 : 0;
    return isAllowed;
  }

  /** Records an attempt. {@code restS} is how long the instance has asked to receive no call. */
  synchronized void record(String id, boolean isFault, double restS, double nowS) {
    if (restS > 0) {
      restsUntilS.put(id, nowS + Math.min(restS, PAUSE_S_MAX));
    }
    Failing known = isFault ? failing.computeIfAbsent(id, any -> new Failing()) : failing.get(id);
    if (known == null || nowS < known.ejectedUntilS) {
      return;
    } else if (!isFault) {
      failing.remove(id);
    } else if (++known.failures >= FAILURES_IN_A_ROW) {
      known.pauseS = Math.min(PAUSE_S_MAX, Math.max(PAUSE_S_MIN, 2 * known.pauseS));
      known.ejectedUntilS = nowS + known.pauseS;
    }
  }

  /** Returns the instances to avoid, and forgets those that the target no longer has. */
  synchronized Avoided avoided(Target target, double nowS) {
    if (failing.isEmpty() && restsUntilS.isEmpty()) {
      return Avoided.NONE;
    }
    Avoided found = new Avoided();
    restsUntilS.values().removeIf(untilS -> untilS <= nowS);
    restsUntilS.forEach((id, untilS) -> found.restingS.put(id, untilS - nowS));
    Set<String> listed = new HashSet<>();
    for (Target.Instance each : target.instances) {
      Failing known = failing.get(each.id);
      if (known != null) {
        listed.add(each.id);
        if (nowS < known.ejectedUntilS && found.ejected.size() < target.instances.size() / 2) {
          found.ejected.add(each.id);
        }
      }
    }
    failing.keySet().retainAll(listed);
    return found;
  }

  private Slice slice(double nowS) {
    long second = (long) Math.floor(nowS);
    int index = (int) Math.floorMod(second, (long) WINDOW_S);
    if (slices[index] == null || slices[index].second != second) {
      slices[index] = new Slice();
      slices[index].second = second;
    }
    return slices[index];
  }
}
