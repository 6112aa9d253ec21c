package io.ssgovern.spring.calls;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.rules.Sticky;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.DoubleSupplier;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.zip.CRC32;

/**
 * The instances and rules of one service at one revision, which decide its calls: lane, switch,
 * route, health, zone, weight. Mirrors the SDK's {@code sdk/calls/call.py} and {@code
 * sdk/calls/selection/routing.py}.
 *
 * <p>No I/O: time and random numbers are passed in. Safe for any thread.
 */
public final class Target {
  public static final Target UNKNOWN = new Target(new Json(null), 0);

  public static final DoubleSupplier RANDOM = () -> ThreadLocalRandom.current().nextDouble();

  private static final int NEAR_INSTANCES_MIN = 2;
  private static final int HASH_SLOTS = 4096;

  /** The process that calls; it is the same for all calls of one target. */
  public static final class Caller {
    public final String name;
    public final Map<String, String> labels;

    public Caller(String name, Map<String, String> labels) {
      this.name = name;
      this.labels = labels;
    }
  }

  /** An instance that is up, enabled and has a weight. */
  public static final class Instance {
    public final String id;
    public final String host;
    public final int port;
    public final double weight;
    public final boolean healthy;
    final String zone;
    public final Map<String, String> labels;

    /** The labels are the instance's metadata, version, zone and host. */
    public Instance(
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

    /** Dubbo 3 registers its own port under the application's name too. */
    boolean servesHttp() {
      // Spring Cloud Alibaba 2.2 describes Dubbo in the metadata of the HTTP instance.
      return labels.keySet().stream().noneMatch(each -> each.startsWith("dubbo.metadata"))
          || "SPRING_CLOUD".equals(labels.get("preserved.register.source"))
          || labels.getOrDefault("dubbo.endpoints", "").contains(port + ",\"protocol\":\"rest\"")
          || "true".equals(labels.get("ssg-http"));
    }

    public Instance unhealthy() {
      return new Instance(id, host, port, weight, false, zone, labels);
    }
  }

  /** Why a call is not sent. The kind is switch, lane, route or empty. */
  public static final class Refusal {
    final String kind;
    public final String rule;
    public final Rules.Switch answer;

    Refusal(String kind, String rule, Rules.Switch answer) {
      this.kind = kind;
      this.rule = rule;
      this.answer = answer;
    }
  }

  /** Either a refusal, or the instances that may receive a call with the headers to send. */
  public static final class Decision {
    final String lane;
    public final Refusal refusal;
    public final List<Instance> instances;
    public final Map<String, String> headers;
    final String method;
    final boolean isInTransaction;
    public final Rules.Call plan;
    private final Rules.Side side;

    /** The value to balance by, or null. */
    private final String hashed;

    Decision(String lane, Refusal refusal) {
      this.lane = lane;
      this.refusal = refusal;
      instances = Collections.emptyList();
      headers = Collections.emptyMap();
      method = "";
      isInTransaction = false;
      plan = null;
      side = null;
      hashed = null;
    }

    private Decision(
        Facts facts, Rules.Call plan, Rules.Side side, Pool pool, Map<String, String> headers) {
      this.headers = headers;
      this.plan = plan;
      this.side = side;
      lane = facts.lane;
      refusal = null;
      method = facts.message.method;
      isInTransaction = facts.message.isInTransaction();
      hashed = Facts.present(plan.hash.apply(facts));
      instances = hashed == null ? pool.instances : Arrays.asList(owner(pool, hashed));
    }
  }

  private static final class Pool {
    final Refusal refusal;
    final List<Instance> instances;
    final Map<Long, Instance> bySlot = new ConcurrentHashMap<>();

    Pool(Refusal refusal, List<Instance> instances) {
      this.refusal = refusal;
      this.instances = instances;
    }
  }

  public final Rules rules;
  public final List<Instance> instances;
  private final Json source;
  private final Map<String, List<Instance>> members = new HashMap<>();
  private final List<Instance> baseline;
  private final Map<List<Object>, Pool> pools = new ConcurrentHashMap<>();
  private volatile Target later;

  /** Reads a service from the answer of {@code pollServices}. */
  public Target(Json service, long nowMs) {
    this(
        service,
        nowMs,
        only(service.get("instances").list(Target::readInstance), Instance::servesHttp));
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
  public Target at(long nowMs) {
    if (nowMs < rules.endsMs()) {
      return this;
    }
    if (later == null) {
      later = new Target(source, nowMs, instances);
    }
    return later.at(nowMs);
  }

  /** Whether the service has instances, and none of them serves HTTP. */
  public boolean hasOnlyDubbo() {
    return instances.isEmpty() && !source.get("instances").list(each -> each).isEmpty();
  }

  /** Returns the same rules with other instances. */
  public Target with(List<Instance> others, long nowMs) {
    return new Target(source, nowMs, others);
  }

  /** Returns the context of a request that arrives at this service, which is the caller's own. */
  public CallContext admit(
      Caller own, Facts.Message request, boolean trustsLane, DoubleSupplier random) {
    CallContext context = CallContext.of(request);
    if (trustsLane && !context.lane.isEmpty()) {
      return context;
    }
    return rules.lanes.isEmpty()
        ? context.inLane("")
        : context.inLane(rules.laneEntered(own.name, CallContext.factsOf(request), random));
  }

  /** Applies lanes, switches and routes to a call that leaves. */
  public Decision decide(
      Caller caller, CallContext context, Facts.Message call, DoubleSupplier random) {
    String lane = context.lane;
    if (lane.isEmpty()) {
      Facts before = new Facts(call, caller.name, caller.labels, "");
      lane = rules.laneEntered(caller.name, before, context.isServed ? null : random);
    }
    Facts facts = new Facts(call, caller.name, caller.labels, lane);
    Rules.Switch thrown = Rules.first(rules.switches, one -> one.match, facts, null);
    if (thrown != null) {
      return new Decision(lane, new Refusal("switch", thrown.id, thrown));
    }
    Rules.Call plan = Rules.first(rules.calls, one -> one.match, facts, Rules.Call.DEFAULT);
    // Lane names come from headers and are unbounded, so all unknown lanes share one pool.
    String known = members.containsKey(lane) ? lane : "";
    Rules.Side side = rules.side(facts, random);
    List<Object> key = Arrays.asList(known, side, plan.isNear);
    Pool pool =
        pools.computeIfAbsent(
            key, each -> near(pool(known, side, Collections.emptySet()), plan, caller));
    return pool.refusal == null
        ? new Decision(facts, plan, side, pool, headers(caller, context.inLane(lane), call))
        : new Decision(lane, pool.refusal);
  }

  /**
   * Returns the instances for an attempt of a decided call, preferring those that it has not tried.
   * After an attempt without a response, they may be outside its route or lane, if rules allow it.
   */
  List<Instance> candidates(
      Decision call, Outcomes.Avoided avoided, Set<String> tried, boolean hadNoResponse) {
    Predicate<Instance> isUntried = each -> !tried.contains(each.id);
    Predicate<Instance> isAwake = each -> !avoided.restingS.containsKey(each.id);
    List<Instance> all = pool(call.lane, call.side, avoided.ejected).instances;
    all = or(all, pool(call.lane, call.side, Collections.emptySet()).instances);
    List<Instance> awake = only(all, isAwake);
    // With more than half at rest, the few others would be overloaded in turn.
    List<Instance> usual = awake.size() * 2 >= all.size() ? awake : all;
    if (tried.isEmpty()) {
      return usual;
    }
    List<Instance> others = only(usual, isUntried);
    if (others.isEmpty() && hadNoResponse) {
      Set<String> failed = new HashSet<>(avoided.ejected);
      failed.addAll(tried);
      others = only(pool(call.lane, call.side, failed).instances, isUntried);
    }
    return or(only(or(others, usual), isAwake), or(others, usual));
  }

  private static List<Instance> or(List<Instance> preferred, List<Instance> otherwise) {
    return preferred.isEmpty() ? otherwise : preferred;
  }

  /** Returns the candidates that the call's zone and hash key allow. */
  static List<Instance> narrowed(Decision call, List<Instance> candidates, Caller caller) {
    Pool pool = near(new Pool(null, candidates), call.plan, caller);
    return call.hashed == null || candidates.isEmpty()
        ? pool.instances
        : Arrays.asList(owner(pool, call.hashed));
  }

  /** Instances that are unhealthy or avoided are a last resort. */
  private Pool pool(String name, Rules.Side side, Set<String> avoided) {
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
    scopes.forEach(each -> tried.add(only(each, one -> one.healthy && !avoided.contains(one.id))));
    if (strict == null && failing.isEmpty()) {
      scopes.forEach(each -> tried.add(only(each, one -> one.healthy)));
      tried.addAll(scopes);
    }
    List<Instance> scope = tried.stream().filter(each -> !each.isEmpty()).findFirst().orElse(null);
    if (scope == null) {
      return new Pool(strict == null ? unrouted : strict, Collections.emptyList());
    }
    List<Instance> routed = only(scope, each -> side.to.test(each.labels));
    if (routed.isEmpty() && !failing.isEmpty()) {
      return new Pool(unrouted, routed);
    }
    return new Pool(null, routed.isEmpty() ? scope : routed);
  }

  private static Pool near(Pool pool, Rules.Call plan, Caller caller) {
    String zone = Facts.present(caller.labels.get("zone"));
    List<Instance> near = only(pool.instances, each -> plan.isNear && each.zone.equals(zone));
    return near.size() < NEAR_INSTANCES_MIN ? pool : new Pool(null, near);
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

  public static List<Instance> only(List<Instance> instances, Predicate<Instance> test) {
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
