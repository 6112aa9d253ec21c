package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;

/**
 * Finds the instances for the attempts of one call, by its lane and route, the ejected instances
 * and those that it has tried. The lock of its {@link Attempts} guards it.
 */
final class InstanceChooser {
  /** An instance for an attempt, with the permit to probe it if it is ejected. */
  static final class Choice {
    final Target.Instance instance;
    final long probePermit;

    Choice(Target.Instance instance, long probePermit) {
      this.instance = instance;
      this.probePermit = probePermit;
    }
  }

  private final Target.Decision decision;
  private final Callee callee;
  private final BreakerGroup ejection;
  private final Set<String> tried = new HashSet<>();
  private Target target;
  private Rules.Side side;
  private boolean wasUnanswered;

  InstanceChooser(Target.Decision decision, Callee callee, BreakerGroup ejection) {
    this.decision = decision;
    this.callee = callee;
    this.ejection = ejection;
    target = decision.target;
    side = decision.side;
  }

  /** Adopts the service's present instances and rules. */
  void update(Target now) {
    if (now.rules != target.rules) {
      // An outdated route must not be applied to new instances.
      side = now.rules.side(decision.facts, callee.guard.runtime::random);
    }
    target = now;
  }

  /** Notes an attempt that has an outcome. The list may have changed while it was under way. */
  void onOutcome(Attempt attempt) {
    update(callee.listed);
    tried.add(attempt.instance.id);
    wasUnanswered = attempt.error != null;
  }

  boolean hasTried(Target.Instance instance) {
    return tried.contains(instance.id);
  }

  /** Returns an ejected instance that is due for a probe, or null. */
  Choice probe(GuardedCall guarded, double nowS) {
    Map<String, Circuit> opened = ejection.opened();
    if (opened.isEmpty() || !ejection.rule().probeHttp.isEmpty()) {
      return null;
    }
    Pool wanted = pool(Collections.emptySet());
    List<Target.Instance> owners =
        decision.hashed == null ? wanted.instances : wanted.allowed(decision.plan, decision.hashed);
    for (Target.Instance owner : owners) {
      Circuit open = opened.get(owner.id);
      long permit =
          open == null ? Circuit.NO_PERMIT : open.admitProbe(nowS, guarded.patienceS(nowS));
      if (permit != Circuit.NO_PERMIT) {
        return new Choice(owner, permit);
      }
    }
    return null;
  }

  /** Whether a call that could not connect to an instance has no working one left. */
  boolean isExhausted(Target.Instance failed, double nowS) {
    // A breaker of the service or method opens by itself, so it is awaited.
    if (failed.healthy && !ejection.rule().refusal.hasSubstitute()) {
      return false;
    }
    return usual(nowS).instances.stream()
        .filter(other -> other.healthy && !other.id.equals(failed.id))
        .allMatch(other -> ejection.circuit(other.id).isFailing());
  }

  /**
   * Returns the instances for the next attempt, preferring those that the call has not tried. After
   * an attempt without a response, they may be outside its route or lane, if rules allow it.
   */
  Pool candidates(double nowS) {
    Pool usual = usual(nowS);
    if (tried.isEmpty() || usual.refusal != null) {
      return usual;
    }
    Predicate<Target.Instance> isUntried = instance -> !tried.contains(instance.id);
    List<Target.Instance> others = Target.only(usual.instances, isUntried);
    if (others.isEmpty() && wasUnanswered) {
      Set<String> failed = new HashSet<>(ejection.opened().keySet());
      failed.addAll(tried);
      others = Target.only(pool(failed).instances, isUntried);
    }
    others = others.isEmpty() ? usual.instances : others;
    List<Target.Instance> awake = awake(others, nowS);
    return new Pool(awake.isEmpty() ? others : awake, Target.zoneOf(decision.facts));
  }

  /** Returns the instances of the call's lane and route that are neither ejected nor at rest. */
  private Pool usual(double nowS) {
    Set<String> ejected = ejection.opened().keySet();
    Pool pool = pool(ejected);
    if (!ejected.isEmpty()
        && (pool.refusal != null || ejected.contains(pool.instances.get(0).id))) {
      Pool wanted = pool(Collections.emptySet());
      Refusal open = ejection.rule().refusal;
      if (open.hasSubstitute()
          && wanted.instances.stream().anyMatch(instance -> ejected.contains(instance.id))) {
        return new Pool(open);
      }
    }
    if (pool.refusal != null || !callee.hasResting(nowS)) {
      return pool;
    }
    List<Target.Instance> awake = awake(pool.instances, nowS);
    // With more than half at rest, the few others would be overloaded in turn.
    return awake.size() * 2 < pool.instances.size()
        ? pool
        : new Pool(awake, Target.zoneOf(decision.facts));
  }

  private Pool pool(Set<String> avoided) {
    return avoided.isEmpty() && target == decision.target && side == decision.side
        ? decision.pool
        : target.pool(decision.lane, side, withoutPaused(avoided), Target.zoneOf(decision.facts));
  }

  /** A developer may have stopped only the request's thread, so the heartbeats go on. */
  private Set<String> withoutPaused(Set<String> avoided) {
    List<Target.Instance> members = target.awaitedIn(decision.lane);
    if (members.isEmpty() || !members.stream().allMatch(member -> avoided.contains(member.id))) {
      return avoided;
    }
    Set<String> others = new HashSet<>(avoided);
    for (Target.Instance member : members) {
      if (callee.upstream(member).hasTimedOut && decision.lane.equals(member.labels.get("lane"))) {
        others.remove(member.id);
      }
    }
    return others;
  }

  private List<Target.Instance> awake(List<Target.Instance> instances, double nowS) {
    return Target.only(instances, instance -> callee.upstream(instance).restsUntilS <= nowS);
  }
}
