package io.ssgovern.spring.limits;

import io.ssgovern.spring.rules.LimitRule;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;

/**
 * Limits concurrent calls, to a fixed number or adaptively for a target latency.
 *
 * <p>Invariants: it never admits a call beyond its limit, and serves waiting calls in order.
 */
public final class Bulkhead implements Limiter {
  private static final int WAITING_MAX = 1000;
  private static final double ADAPTIVE_START = 20;
  private static final double WINDOW_S = 0.1;
  private static final int WINDOW_CALLS = 10;
  private static final double DECREASE = 0.9;
  private static final double INCREASE = 0.02;

  /** The places of one key, with the measurements of the present window. */
  private static final class Places {
    final Set<Ticket> queue = new LinkedHashSet<>();
    double limit;
    int inUse;
    double windowS;
    int peak;
    int calls;
    int slowCalls;
  }

  private final Map<String, Places> byKey = new HashMap<>();
  private LimitRule rule;
  private int sweepAt = Recent.KEYS_MAX;
  private boolean isClosed;

  public Bulkhead(LimitRule rule) {
    this.rule = rule;
  }

  @Override
  public synchronized Ticket take(String key, double nowS) {
    Places places = byKey.get(key);
    places = places == null ? add(key, nowS) : places;
    if (hasRoom(places)) {
      places.peak = Math.max(places.peak, ++places.inUse);
      return null;
    } else if (rule.waitS == 0 || places.queue.size() >= WAITING_MAX) {
      return Ticket.rejection(0);
    }
    Ticket ticket = Ticket.undecided(rule.waitS, false);
    places.queue.add(ticket);
    return ticket;
  }

  @Override
  public synchronized boolean endWait(String key, Ticket ticket) {
    return !byKey.get(key).queue.remove(ticket);
  }

  @Override
  public synchronized void refund(String key) {
    Places places = byKey.get(key);
    places.inUse--;
    serve(places);
  }

  @Override
  public synchronized void release(String key, double nowS, double durationS) {
    Places places = byKey.get(key);
    places.inUse--;
    if (rule.isAdaptive()) {
      adapt(places, nowS, durationS);
    }
    serve(places);
  }

  @Override
  public synchronized void configure(LimitRule next, double nowS) {
    rule = next;
    for (Places places : byKey.values()) {
      places.limit = bounded(places.limit);
      serve(places);
    }
  }

  /** Lets all waiting calls through. */
  @Override
  public synchronized void close() {
    isClosed = true;
    byKey.values().forEach(this::serve);
  }

  /** Returns the running and waiting calls as a share of the limit, for a rule without a key. */
  public synchronized double load() {
    return byKey.values().stream()
        .mapToDouble(
            places -> (places.inUse + places.queue.size()) / Math.max(1, Math.floor(places.limit)))
        .sum();
  }

  private boolean hasRoom(Places places) {
    return places.inUse + 1 <= places.limit || isClosed;
  }

  private double bounded(double limit) {
    return Math.max(rule.least, Math.min(rule.most, limit));
  }

  private Places add(String key, double nowS) {
    if (byKey.size() >= sweepAt) {
      byKey.values().removeIf(places -> places.inUse == 0 && places.queue.isEmpty());
      // The other keys have calls in flight, and must not cause a scan for every new key.
      sweepAt = Math.max(Recent.KEYS_MAX, 2 * byKey.size());
    }
    Places places = new Places();
    places.limit = bounded(ADAPTIVE_START);
    places.windowS = nowS;
    byKey.put(key, places);
    return places;
  }

  private void serve(Places places) {
    while (!places.queue.isEmpty() && hasRoom(places)) {
      Ticket first = places.queue.iterator().next();
      places.queue.remove(first);
      places.peak = Math.max(places.peak, ++places.inUse);
      first.settle(true);
    }
  }

  private void adapt(Places places, double nowS, double durationS) {
    places.calls++;
    places.slowCalls += durationS > rule.medianS ? 1 : 0;
    if (places.calls < WINDOW_CALLS || nowS - places.windowS < WINDOW_S) {
      return;
    } else if (2 * places.slowCalls >= places.calls) {
      // A limit that is still above the peak would have no effect.
      places.limit = bounded(Math.min(places.limit, places.peak) * DECREASE);
    } else if (2 * places.peak >= places.limit) {
      places.limit = bounded(places.limit + Math.max(1, places.limit * INCREASE));
    }
    places.windowS = nowS;
    places.peak = places.inUse;
    places.calls = 0;
    places.slowCalls = 0;
  }
}
