package io.ssgovern.spring.breakers;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.ToLongFunction;

/**
 * Counts the calls of the last seconds, and how many of them were marked: a breaker marks failures,
 * and the retry budget marks retries. Safe for any thread, and counting a call takes no lock.
 */
public final class SlidingCount {
  private static final int SLICES = 10;

  private static final class Slice {
    final double startsS;
    final double endsS;
    final LongAdder calls = new LongAdder();
    long marked;

    Slice(double startsS, double endsS) {
      this.startsS = startsS;
      this.endsS = endsS;
    }
  }

  private final Deque<Slice> past = new ArrayDeque<>();
  private volatile Slice present = new Slice(Double.NEGATIVE_INFINITY, Double.NEGATIVE_INFINITY);
  volatile double withinS;

  public SlidingCount(double withinS) {
    this.withinS = withinS;
  }

  public void count(double nowS) {
    slice(nowS).calls.increment();
  }

  /** Marks a call, which is counted separately. */
  public synchronized void mark(double nowS) {
    slice(nowS).marked++;
  }

  public long calls(double nowS) {
    return total(nowS, slice -> slice.calls.sum());
  }

  public long marked(double nowS) {
    return total(nowS, slice -> slice.marked);
  }

  private synchronized long total(double nowS, ToLongFunction<Slice> count) {
    long total = count.applyAsLong(slice(nowS));
    for (Slice slice : past) {
      total += slice.startsS > nowS - withinS ? count.applyAsLong(slice) : 0;
    }
    return total;
  }

  private Slice slice(double nowS) {
    Slice known = present;
    return nowS < known.endsS ? known : advance(nowS);
  }

  private synchronized Slice advance(double nowS) {
    if (nowS >= present.endsS) {
      past.addLast(present);
      if (past.size() > SLICES) {
        past.removeFirst();
      }
      present = new Slice(nowS, nowS + withinS / SLICES);
    }
    return present;
  }
}
