package io.ssgovern.spring;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.DoubleSupplier;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.zip.CRC32;

/**
 * The instances and rules of one service at one revision, which decide its calls: lane, switch,
 * route, health, zone, weight. Mirrors the SDK's {@code sdk/call.py} and {@code sdk/routing.py}.
 *
 * <p>No I/O: time and random numbers are passed in. Safe for any thread.
 */
final class Target {
  static final Target UNKNOWN = new Target(new Json(null), 0);

  private static final int NEAR_INSTANCES_MIN = 2;
  private static final int HASH_SLOTS = 4096;

  /** The process that calls; it is the same for all calls of one target. */
  static final class Caller {
    final String name;
    final Map<String, String> labels;

    Caller(String name, Map<String, String> labels) {
      this.name = name;
      this.labels = labels;
    }
  }

  static final class Instance {
    final String id;
    final String host;
    final int port;
    final double weight;
    final boolean healthy;
    final String zone;
    final Map<String, String> labels;

    Instance(
        String id,
        String host,
        int port,
        double weight,
        boolean healthy,
        String zone,
        Map<String, String> labels) {
      this.id = id;
      this.host = host;
      this.port = port;
      this.weight = weight;
      this.healthy = healthy;
      this.zone = zone;
      this.labels = labels;
    }

    Instance unhealthy() {
      return new Instance(id, host, port, weight, false, zone, labels);
    }
  }

  /** Why a call is not sent. The kind is switch, lane, route or empty. */
  static final class Refusal {
    final String kind;
    final String rule;
    final Rules.Switch answer;

    Refusal(String kind, String rule, Rules.Switch answer) {
      this.kind = kind;
      this.rule = rule;
      this.answer = answer;
    }
  }

  /** Either a refusal, or the instances that may receive a call with the headers to send. */
  static final class Decision {
    final String lane;
    final Refusal refusal;
    final List<Instance> instances;
    final Map<String, String> headers;

    Decision(String lane, Refusal refusal, List<Instance> instances, Map<String, String> headers) {
      this.lane = lane;
      this.refusal = refusal;
      this.instances = instances;
      this.headers = headers;
    }
  }

  private static final class Pool {
    final Refusal refusal;
    final List<Instance> instances;
    final Map<Long, Instance> bySlot;

    Pool(Refusal refusal, List<Instance> instances, Map<Long, Instance> bySlot) {
      this.refusal = refusal;
      this.instances = instances;
      this.bySlot = bySlot;
    }
  }

  final Rules rules;
  final List<Instance> instances;
  private final Json source;
  private final Map<String, List<Instance>> members = new HashMap<>();
  private final List<Instance> baseline;
  private final Map<List<Object>, Pool> pools = new ConcurrentHashMap<>();
  private volatile Target later;

  /** Reads a service from the answer of {@code pollServices}. */
  Target(Json service, long nowMs) {
    this(service, nowMs, service.get("instances").list(Target::readInstance));
  }

  private Target(Json service, long nowMs, List<Instance> instances) {
    source = service;
    this.instances = instances;
    rules = new Rules(service.get("rules"), nowMs);
    for (Instance each : only(instances, Target::hasLane)) {
      members.computeIfAbsent(each.labels.get("lane"), name -> new ArrayList<>()).add(each);
    }
    for (Rules.Lane lane : rules.lanes) {
      members.put(lane.name, only(instances, each -> lane.members.test(each.labels)));
    }
    Predicate<Instance> isMember =
        each -> rules.lanes.stream().anyMatch(lane -> lane.members.test(each.labels));
    baseline = only(instances, isMember.or(Target::hasLane).negate());
  }

  /** Returns this without the rules that have ended, which must not depend on a node. */
  Target at(long nowMs) {
    if (nowMs < rules.endsMs()) {
      return this;
    }
    if (later == null) {
      later = new Target(source, nowMs, instances);
    }
    return later.at(nowMs);
  }

  /** Returns the same rules with other instances. */
  Target with(List<Instance> others, long nowMs) {
    return new Target(source, nowMs, others);
  }

  /** Returns the context of a request that arrives at this service, which is the caller's own. */
  CallContext admit(Caller own, Facts.Message request, boolean trustsLane, DoubleSupplier random) {
    CallContext context = CallContext.of(request);
    if (trustsLane && !context.lane.isEmpty()) {
      return context;
    }
    return rules.lanes.isEmpty()
        ? context.inLane("")
        : context.inLane(rules.laneEntered(own.name, CallContext.factsOf(request), random));
  }

  Decision decide(Caller caller, CallContext context, Facts.Message call, DoubleSupplier random) {
    String lane = context.lane;
    if (lane.isEmpty()) {
      Facts before = new Facts(call, caller.name, caller.labels, "");
      lane = rules.laneEntered(caller.name, before, context.isServed ? null : random);
    }
    Facts facts = new Facts(call, caller.name, caller.labels, lane);
    Rules.Switch thrown = Rules.first(rules.switches, one -> one.match, facts, null);
    if (thrown != null) {
      return new Decision(
          lane,
          new Refusal("switch", thrown.id, thrown),
          Collections.emptyList(),
          Collections.emptyMap());
    }
    Rules.Call plan = Rules.first(rules.calls, one -> one.match, facts, Rules.Call.DEFAULT);
    // Lane names come from headers and are unbounded, so all unknown lanes share one pool.
    String known = members.containsKey(lane) ? lane : "";
    Rules.Side side = rules.side(facts, random);
    List<Object> key = Arrays.asList(known, side, plan.isNear);
    Pool pool = pools.computeIfAbsent(key, each -> pool(known, side, plan.isNear, caller));
    if (pool.refusal != null) {
      return new Decision(lane, pool.refusal, Collections.emptyList(), Collections.emptyMap());
    }
    String hashed = Facts.present(plan.hash.apply(facts));
    List<Instance> allowed = hashed == null ? pool.instances : Arrays.asList(owner(pool, hashed));
    return new Decision(lane, null, allowed, headers(caller, context.inLane(lane), call));
  }

  private Pool pool(String name, Rules.Side side, boolean isNear, Caller caller) {
    Refusal strict = null;
    for (Rules.Lane lane : rules.lanes) {
      if (lane.fails && lane.name.equals(name)) {
        strict = new Refusal("lane", lane.id, null);
      }
    }
    String failing = side.failingRule;
    Refusal unrouted = new Refusal(failing.isEmpty() ? "empty" : "route", failing, null);
    List<Instance> own = members.getOrDefault(name, Collections.emptyList());
    List<List<Instance>> scopes =
        strict == null ? Arrays.asList(own, baseline, instances) : Arrays.asList(own);
    List<List<Instance>> tried = new ArrayList<>();
    scopes.forEach(scope -> tried.add(only(scope, one -> one.healthy)));
    tried.addAll(strict == null && failing.isEmpty() ? scopes : Collections.emptyList());
    List<Instance> scope = tried.stream().filter(each -> !each.isEmpty()).findFirst().orElse(null);
    if (scope == null) {
      return new Pool(strict == null ? unrouted : strict, null, null);
    }
    List<Instance> routed = only(scope, each -> side.to.test(each.labels));
    if (routed.isEmpty() && !failing.isEmpty()) {
      return new Pool(unrouted, null, null);
    }
    List<Instance> found = routed.isEmpty() ? scope : routed;
    String zone = Facts.present(caller.labels.get("zone"));
    List<Instance> near = only(found, each -> isNear && each.zone.equals(zone));
    return new Pool(
        null, near.size() < NEAR_INSTANCES_MIN ? found : near, new ConcurrentHashMap<>());
  }

  /** Weighted rendezvous hashing: a change of one instance moves only that instance's keys. */
  private static Instance owner(Pool pool, String value) {
    CRC32 checksum = new CRC32();
    checksum.update(value.getBytes(StandardCharsets.UTF_8));
    long slot = checksum.getValue() % HASH_SLOTS;
    Comparator<Instance> byScore =
        Comparator.comparingDouble(
            each -> -Math.log(1 - Sticky.point(each.id, Long.toString(slot))) / each.weight);
    return pool.bySlot.computeIfAbsent(slot, unused -> Collections.min(pool.instances, byScore));
  }

  private Map<String, String> headers(Caller caller, CallContext context, Facts.Message call) {
    Map<String, String> headers = new LinkedHashMap<>();
    headers.put("ssg-caller", Facts.quote(caller.name, ":@/"));
    headers.put("service-lane", context.lane);
    if (!context.lane.isEmpty() || !context.baggage.isEmpty()) {
      headers.put("baggage", context.baggageWith(call.header("baggage")));
    }
    if (!rules.sentLabels.isEmpty()) {
      headers.put(
          "ssg-labels",
          rules.sentLabels.stream()
              .filter(caller.labels::containsKey)
              .map(name -> Facts.quote(name, "") + "=" + Facts.quote(caller.labels.get(name), ""))
              .collect(Collectors.joining(",")));
    }
    headers.values().removeIf(String::isEmpty);
    return headers;
  }

  private static boolean hasLane(Instance instance) {
    return Facts.present(instance.labels.get("lane")) != null;
  }

  static List<Instance> only(List<Instance> instances, Predicate<Instance> test) {
    return instances.stream().filter(test).collect(Collectors.toList());
  }

  private static Instance readInstance(Json each) {
    return new Instance(
        each.text("id"),
        each.text("host"),
        (int) each.number("port"),
        each.number("weight"),
        each.flag("healthy"),
        each.text("zone"),
        Collections.unmodifiableMap(each.get("labels").map(Json::text)));
  }
}
