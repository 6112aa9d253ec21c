package io.ssgovern.spring.calls;

import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.rules.Sticky;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.zip.CRC32;

/**
 * The instances that lanes and routes allow, and the choice of one. Mirrors the SDK's {@code
 * calls/selection/balancing.py}. Safe for any thread.
 */
final class Pool {
  private static final int NEAR_INSTANCES_MIN = 2;
  private static final int HASH_SLOTS = 4096;
  private static final double WARMUP_FLOOR = 0.1;

  /** Null unless there are no instances. */
  final Refusal refusal;

  final List<Target.Instance> instances;

  /** The instances in the caller's zone if it has enough, and otherwise this pool. */
  private final Pool near;

  private final double[] fullWeights;
  private final Map<Long, Target.Instance> bySlot = new ConcurrentHashMap<>();

  Pool(Refusal refusal) {
    this(refusal, Collections.emptyList(), null);
  }

  /** The zone is null if the caller has none. */
  Pool(List<Target.Instance> instances, String zone) {
    this(null, instances, zone);
  }

  private Pool(Refusal refusal, List<Target.Instance> instances, String zone) {
    this.refusal = refusal;
    this.instances = instances;
    fullWeights = instances.stream().mapToDouble(instance -> instance.weight).toArray();
    List<Target.Instance> own = Target.only(instances, instance -> instance.zone.equals(zone));
    near = own.size() < NEAR_INSTANCES_MIN ? this : new Pool(own, null);
  }

  /** Returns the instances for a call whose load is not tracked. {@code hashed} may be null. */
  List<Target.Instance> allowed(Rules.Call plan, String hashed) {
    Pool first = plan.isNear ? near : this;
    return hashed == null || instances.isEmpty()
        ? first.instances
        : Collections.singletonList(first.owner(hashed, first.fullWeights));
  }

  /** Chooses in the caller's zone, unless the instance there has too many calls in flight. */
  Target.Instance pick(Rules.Call plan, String hashed, Callee callee, double nowS) {
    Pool first = plan.isNear ? near : this;
    Target.Instance chosen = first.pickAnywhere(plan, hashed, callee, nowS);
    boolean spills = first != this && callee.upstream(chosen).inFlight.get() >= plan.spillCalls;
    return spills ? pickAnywhere(plan, hashed, callee, nowS) : chosen;
  }

  private Target.Instance pickAnywhere(Rules.Call plan, String hashed, Callee callee, double nowS) {
    double[] weights = weights(plan, callee, nowS);
    if (hashed != null) {
      return owner(hashed, weights);
    } else if ("round-robin".equals(plan.by)) {
      return inTurn(weights, callee);
    }
    int first = draw(weights, -1, callee.guard.runtime.random());
    boolean isByLoad = "least-loaded".equals(plan.by) || "hash".equals(plan.by);
    return instances.get(isByLoad ? lessLoaded(first, weights, callee) : first);
  }

  /** Returns {@link #fullWeights} itself unless an instance is warming up. */
  private double[] weights(Rules.Call plan, Callee callee, double nowS) {
    double[] weights = fullWeights;
    for (int index = 0; plan.warmupS > 0 && index < weights.length; index++) {
      double warmth = (nowS - callee.upstream(instances.get(index)).sinceS) / plan.warmupS;
      if (warmth < 1) {
        weights = weights == fullWeights ? weights.clone() : weights;
        weights[index] *= Math.max(WARMUP_FLOOR, warmth);
      }
    }
    return weights;
  }

  /** Returns the index into whose share a point in [0, 1) falls, leaving one index out. */
  private static int draw(double[] weights, int skipped, double point) {
    double total = 0;
    for (int index = 0; index < weights.length; index++) {
      total += index == skipped ? 0 : weights[index];
    }
    double sum = 0;
    int chosen = 0;
    for (int index = 0; index < weights.length && point * total >= sum; index++) {
      chosen = index == skipped ? chosen : index;
      sum += index == skipped ? 0 : weights[index];
    }
    return chosen;
  }

  /** Draws a second instance, and returns the one with less load for its weight. */
  private int lessLoaded(int first, double[] weights, Callee callee) {
    int load = callee.upstream(instances.get(first)).inFlight.get();
    if (load == 0 || weights.length == 1) {
      return first;
    }
    int second = draw(weights, first, callee.guard.runtime.random());
    Upstream other = callee.upstream(instances.get(second));
    // The new call counts too, or an idle instance would always win, however low its weight.
    boolean isLess = (other.inFlight.get() + 1) * weights[first] < (load + 1) * weights[second];
    // An instance that refuses quickly looks idle, and would win every comparison.
    return isLess && other.distrust == 0 ? second : first;
  }

  /** Smooth weighted round robin: the instance that is furthest behind its share is next. */
  private Target.Instance inTurn(double[] weights, Callee callee) {
    double total = Arrays.stream(weights).sum();
    synchronized (callee) {
      Upstream best = null;
      int chosen = 0;
      for (int index = 0; index < weights.length; index++) {
        Upstream each = callee.upstream(instances.get(index));
        if (Double.isNaN(each.credit)) {
          // Callers that start together must not all begin with the same instance.
          each.credit = callee.guard.runtime.random() * weights[index] / total / 2;
        }
        each.credit += weights[index] / total;
        if (best == null || each.credit > best.credit) {
          best = each;
          chosen = index;
        }
      }
      best.credit--;
      return instances.get(chosen);
    }
  }

  /** Weighted rendezvous hashing: a change of one instance moves only that instance's keys. */
  private Target.Instance owner(String value, double[] weights) {
    CRC32 checksum = new CRC32();
    checksum.update(value.getBytes(StandardCharsets.UTF_8));
    long slot = checksum.getValue() % HASH_SLOTS;
    return weights == fullWeights
        ? bySlot.computeIfAbsent(slot, any -> ownerOfSlot(slot, weights))
        : ownerOfSlot(slot, weights);
  }

  private Target.Instance ownerOfSlot(long slot, double[] weights) {
    Target.Instance owner = null;
    double lowest = Double.POSITIVE_INFINITY;
    for (int index = 0; index < weights.length; index++) {
      Target.Instance each = instances.get(index);
      double score = -Math.log(1 - Sticky.point(each.id, Long.toString(slot))) / weights[index];
      owner = score < lowest ? each : owner;
      lowest = Math.min(lowest, score);
    }
    return owner;
  }
}
