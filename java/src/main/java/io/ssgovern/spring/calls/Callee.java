package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.SlidingCount;
import io.ssgovern.spring.records.Kind;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * What this process remembers about a service that it calls: the guard, the retry budget, and the
 * load and age of each instance. It outlives the service's targets. Mirrors the SDK's {@code
 * calls/target.py}.
 *
 * <p>No I/O. Safe for any thread.
 */
public final class Callee {
  private static final double RETRY_WINDOW_S = 10;
  private static final int RETRIES_MIN = 10;
  private static final double REST_S_MAX = 60;

  public final Guard guard;
  final SlidingCount retries = new SlidingCount(RETRY_WINDOW_S);

  /** A moving average of the time until a response. It is an estimate, so races do no harm. */
  volatile double usualS = 0.125;

  /** The target that was listed last. */
  volatile Target listed = Target.UNKNOWN;

  private volatile Map<String, Upstream> upstreams = Collections.emptyMap();
  private volatile Guard.Plan planned;
  private volatile double anyRestsUntilS = Double.NEGATIVE_INFINITY;
  private boolean hadList;

  public Callee(Guard guard) {
    this.guard = guard;
  }

  /** Returns the instances that were listed last. */
  public List<Target.Instance> instances() {
    return listed.instances;
  }

  /** Adopts a target's instances. It costs nothing if they are known. */
  public void list(Target target) {
    if (target != listed || guard.plan != planned) {
      adopt(target);
    }
  }

  private synchronized void adopt(Target target) {
    double nowS = guard.runtime.nowS();
    Map<String, Upstream> kept = new HashMap<>();
    Set<String> available = new HashSet<>();
    for (Target.Instance instance : target.instances) {
      String address = instance.host + ":" + instance.port;
      Upstream known = upstreams.get(instance.id);
      if (known == null || !known.address.equals(address)) {
        // In the first list, an instance is as old as its registration. A later one is new.
        known = new Upstream(address, nowS - (hadList ? 0 : instance.ageS));
      } else if (!known.isHealthy) {
        known.sinceS = nowS;
      }
      known.isHealthy = instance.healthy;
      kept.put(instance.id, known);
      if (instance.healthy) {
        available.add(instance.id);
      }
    }
    hadList |= target != Target.UNKNOWN;
    upstreams = kept;
    guard.hasInstances = !kept.isEmpty();
    Guard.Plan plan = guard.plan;
    Set<String> baseline = new HashSet<>();
    target.baseline.forEach(instance -> baseline.add(instance.id));
    plan.ofInstances.forEach(group -> group.keepOnly(available, baseline, nowS));
    planned = plan;
    listed = target;
  }

  /** Adds the instances that are ejected, and those at which calls wait with their number. */
  public void addStanding(Map<Kind, Integer> standing) {
    for (Target.Instance instance : listed.instances) {
      if (guard.plan.ofInstances.stream()
          .anyMatch(group -> group.opened().containsKey(instance.id))) {
        standing.put(
            new Kind(Kind.Part.EJECTED, guard.name, instance.id, instance.version(), 0), 1);
      }
      int waiting = upstream(instance).inFlight.get();
      if (waiting > 0) {
        standing.put(
            new Kind(Kind.Part.WAITING, guard.name, instance.id, instance.version(), 0), waiting);
      }
    }
  }

  /** An instance that has just left the list gets a state that nothing else sees. */
  Upstream upstream(Target.Instance instance) {
    Upstream known = upstreams.get(instance.id);
    return known == null ? new Upstream("", Double.NEGATIVE_INFINITY) : known;
  }

  /** Counts a retry if the budget, a share of the recent calls, allows one more. */
  boolean spendRetry(double budget, double nowS) {
    synchronized (retries) {
      double allowed = budget > 0 ? Math.max(RETRIES_MIN, budget * retries.calls(nowS)) : 0;
      boolean isAllowed = retries.marked(nowS) + 1 <= allowed;
      if (isAllowed) {
        retries.mark(nowS);
      }
      return isAllowed;
    }
  }

  /** Prefers other instances for the time that one has asked for. */
  synchronized void rest(Upstream upstream, double askedS, double nowS) {
    upstream.restsUntilS = nowS + Math.min(askedS, REST_S_MAX);
    anyRestsUntilS = Math.max(anyRestsUntilS, upstream.restsUntilS);
  }

  boolean hasResting(double nowS) {
    return nowS < anyRestsUntilS;
  }
}
