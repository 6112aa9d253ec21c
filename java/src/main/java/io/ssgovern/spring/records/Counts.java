package io.ssgovern.spring.records;

import java.util.Collections;
import java.util.HashMap;
import java.util.Map;

/**
 * The calls of the present interval. Mirrors the SDK's {@code calls/records/counts.py}.
 *
 * <p>Safe for any thread. Invariants: every call is counted once. The number of histograms is
 * bounded, and a call that would need another one counts under {@link Kind#OTHER}.
 */
final class Counts {
  private static final int KINDS_MAX = 10_000;
  private static final int KINDS_PER_CALLEE_MAX = 1_000;

  /** A call is slow if it takes this many times the p99 of its kind in the last interval. */
  private static final double SLOW_FACTOR = 5;

  private static final int SLOW_CALLS_MIN = 100;
  private static final double SLOW_DEFAULT_S = 1;

  private Map<Kind, Histogram> histograms = new HashMap<>();
  private final Map<String, Integer> perCallee = new HashMap<>();
  private volatile Map<Kind, Double> slowS = Collections.emptyMap();

  void add(Kind kind, double durationS) {
    int cell = Histogram.cellOf(durationS);
    synchronized (this) {
      Histogram known = histograms.get(kind);
      (known == null ? newHistogram(kind) : known).add(cell, 1);
    }
  }

  boolean isSlow(Kind kind, double durationS) {
    Double known = slowS.get(kind);
    return durationS > (known == null ? SLOW_DEFAULT_S : known);
  }

  /** Returns the counts, and starts again from zero. */
  Map<Kind, Histogram> drain() {
    Map<Kind, Histogram> drained;
    synchronized (this) {
      drained = histograms;
      histograms = new HashMap<>();
      perCallee.clear();
    }
    Map<Kind, Double> found = new HashMap<>();
    drained.forEach(
        (kind, histogram) -> {
          if (histogram.calls() >= SLOW_CALLS_MIN) {
            found.put(kind, SLOW_FACTOR * histogram.quantileS(0.99));
          }
        });
    slowS = found;
    return drained;
  }

  private Histogram newHistogram(Kind kind) {
    String callee = kind.part + (kind.part == Kind.Part.SERVED ? "" : kind.peer);
    int known = perCallee.getOrDefault(callee, 0);
    if (histograms.size() >= KINDS_MAX || known >= KINDS_PER_CALLEE_MAX) {
      return histograms.computeIfAbsent(kind.overflow(known > 0), any -> new Histogram());
    }
    perCallee.put(callee, known + 1);
    return histograms.computeIfAbsent(kind, any -> new Histogram());
  }
}
