package io.ssgovern.spring.limits;

import io.ssgovern.spring.rules.LimitRule;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.DoubleUnaryOperator;

/**
 * Limits a rate with the generic cell rate algorithm. For each key, it keeps only the time at which
 * the key's bucket is full again, so a limit without {@code by} needs no lock.
 *
 * <p>Invariant: over any period, it admits at most {@code burst + rate * period} calls of a key.
 */
public final class RateLimiter implements Limiter {
  /** Keeps rounding errors from rejecting the last call of a burst. */
  private static final double ROUNDING_CALLS = 1e-3;

  private static final class Pace {
    final double intervalS;
    final double burst;
    final double roomS;
    final double waitS;

    Pace(LimitRule rule) {
      intervalS = rule.perS / rule.calls;
      burst = rule.calls == 0 ? 0 : rule.burst;
      roomS = (burst - 1 + ROUNDING_CALLS) * intervalS;
      waitS = rule.waitS;
    }
  }

  /** Each time is the bits of a double. */
  private final AtomicLong keyless = full();

  private final Recent<AtomicLong> byKey = new Recent<>();
  private volatile Pace pace;

  public RateLimiter(LimitRule rule) {
    pace = new Pace(rule);
  }

  @Override
  public Ticket take(String key, double nowS) {
    AtomicLong fullAt = counter(key);
    while (true) {
      Pace now = pace;
      long before = fullAt.get();
      double dueS = Math.max(Double.longBitsToDouble(before), nowS);
      double earlyS = dueS - nowS - now.roomS;
      if (earlyS > now.waitS) {
        return Ticket.rejection(earlyS);
      } else if (fullAt.compareAndSet(before, Double.doubleToRawLongBits(dueS + now.intervalS))) {
        return earlyS <= 0 ? null : Ticket.delay(earlyS);
      }
    }
  }

  @Override
  public void refund(String key) {
    double intervalS = pace.intervalS;
    change(counter(key), dueS -> dueS - intervalS);
  }

  /** The tokens that a key has used stay used, up to the new burst. */
  @Override
  public synchronized void configure(LimitRule rule, double nowS) {
    Pace old = pace;
    Pace next = new Pace(rule);
    if (next.intervalS != old.intervalS || next.burst != old.burst) {
      DoubleUnaryOperator rescale =
          dueS ->
              dueS > nowS && rule.calls > 0
                  ? nowS + Math.min((dueS - nowS) / old.intervalS, next.burst) * next.intervalS
                  : Double.NEGATIVE_INFINITY;
      change(keyless, rescale);
      byKey.values().forEach(state -> change(state, rescale));
    }
    pace = next;
  }

  /** A rejected call also marks its key as used, or a flood of other keys would reset it. */
  private AtomicLong counter(String key) {
    if (key.isEmpty()) {
      return keyless;
    }
    synchronized (this) {
      return byKey.computeIfAbsent(key, any -> full());
    }
  }

  private static AtomicLong full() {
    return new AtomicLong(Double.doubleToRawLongBits(Double.NEGATIVE_INFINITY));
  }

  private static void change(AtomicLong time, DoubleUnaryOperator change) {
    time.updateAndGet(
        bits -> Double.doubleToRawLongBits(change.applyAsDouble(Double.longBitsToDouble(bits))));
  }
}
