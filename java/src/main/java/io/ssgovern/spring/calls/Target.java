package io.ssgovern.spring.calls;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.DoubleSupplier;
import java.util.function.Predicate;
import java.util.stream.Collectors;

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

  /** The process that calls; it is the same for all calls of one target. */
  public static final class Caller {
    public final String name;
    public final Map<String, String> labels;
    private final String header;

    /** The labels are the process's metadata, version and zone. */
    public Caller(String name, Map<String, String> labels) {
      header = Facts.quote(name, ":@/");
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

    /** How long the instance had been registered when its list arrived. */
    double ageS = Double.POSITIVE_INFINITY;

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
      return labels.keySet().stream().noneMatch(label -> label.startsWith("dubbo.metadata"))
          || "SPRING_CLOUD".equals(labels.get("preserved.register.source"))
          || labels.getOrDefault("dubbo.endpoints", "").contains(port + ",\"protocol\":\"rest\"")
          || "true".equals(labels.get("ssg-http"));
    }

    String version() {
      return labels.getOrDefault("version", "");
    }

    public Instance unhealthy() {
      return new Instance(id, host, port, weight, false, zone, labels);
    }
  }

  /** Either a refusal, or the instances that may receive a call with the headers to send. */
  public static final class Decision {
    public final String lane;
    public final Refusal refusal;
    public final Map<String, String> headers;
    public final Rules.Call plan;
    final Facts facts;
    final Target target;
    final Rules.Side side;
    final Pool pool;

    /** The value to balance by, or null. */
    final String hashed;

    private Decision(
        Target target, Facts facts, Rules.Side side, Pool pool, Map<String, String> headers) {
      this.target = target;
      this.facts = facts;
      this.side = side;
      this.pool = pool;
      this.headers = headers;
      lane = facts.lane;
      refusal = pool.refusal;
      plan = target.rules.plan(facts);
      hashed = Facts.present(plan.hash.apply(facts));
    }

    /** Returns the instances for a client whose attempts the starter does not follow. */
    public List<Instance> instances() {
      return pool.allowed(plan, hashed);
    }
  }

  public final Rules rules;
  public final List<Instance> instances;
  public final Membership membership;

  /** The instances in no lane. */
  final List<Instance> baseline;

  private final String memberKey;
  private final Json source;
  private final Map<String, List<Instance>> members = new HashMap<>();
  private final Map<List<Object>, Pool> pools = new ConcurrentHashMap<>();
  private volatile Target later;

  /** Reads a service from the answer of {@code pollServices}. */
  public Target(Json service, long nowMs) {
    this(
        service,
        nowMs,
        only(
            service.get("instances").list(json -> readInstance(json, nowMs)),
            Instance::servesHttp));
  }

  private Target(Json service, long nowMs, List<Instance> instances) {
    source = service;
    membership = new Membership(service.text("cluster_key"));
    memberKey = membership.keyOf(service.text("service"));
    this.instances = instances;
    rules = new Rules(service.get("rules"), nowMs);
    for (Instance instance : only(instances, Target::hasLane)) {
      members.computeIfAbsent(instance.labels.get("lane"), name -> new ArrayList<>()).add(instance);
    }
    for (Rules.Lane lane : rules.lanes) {
      members.put(lane.name, only(instances, instance -> lane.members.test(instance.labels)));
    }
    Predicate<Instance> isMember =
        instance -> rules.lanes.stream().anyMatch(lane -> lane.members.test(instance.labels));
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
    return instances.isEmpty() && !source.get("instances").list(json -> json).isEmpty();
  }

  /** Returns the same rules with other instances. */
  public Target with(List<Instance> others, long nowMs) {
    return new Target(source, nowMs, others);
  }

  /** Returns the context of a request that arrives at this service, which is the caller's own. */
  public CallContext admit(Caller own, Facts.Message request, DoubleSupplier random) {
    CallContext context = CallContext.of(request);
    if (!context.lane.isEmpty()) {
      return context;
    }
    return rules.lanes.isEmpty()
        ? context.inLane("")
        : context.inLane(rules.laneEntered(own.name, CallContext.factsOf(request, ""), random));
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
    Rules.Switch thrown = Rules.first(rules.switches, switchRule -> switchRule.match, facts, null);
    if (thrown != null) {
      return new Decision(this, facts, null, new Pool(thrown.refusal), Collections.emptyMap());
    }
    // Lane names come from headers and are unbounded, so all unknown lanes share one pool.
    String known = members.containsKey(lane) ? lane : "";
    Rules.Side side = rules.side(facts, random);
    Pool pool =
        pools.computeIfAbsent(
            Arrays.asList(known, side),
            key -> pool(known, side, Collections.emptySet(), zoneOf(facts)));
    return new Decision(this, facts, side, pool, headers(caller, context.inLane(lane), call));
  }

  /** Returns the zone of a call's caller, or null. */
  static String zoneOf(Facts facts) {
    return Facts.present(facts.labels.get("zone"));
  }

  /** Returns the members of a lane that a time-out does not replace with other instances. */
  List<Instance> awaitedIn(String name) {
    boolean drawsShare =
        rules.lanes.stream().anyMatch(lane -> lane.name.equals(name) && lane.drawsShare());
    boolean isStrict = rules.lanes.stream().anyMatch(lane -> lane.name.equals(name) && lane.fails);
    return drawsShare || isStrict
        ? Collections.emptyList()
        : only(members.getOrDefault(name, Collections.emptyList()), member -> member.healthy);
  }

  /** Instances that are unhealthy or avoided are a last resort. */
  Pool pool(String name, Rules.Side side, Set<String> avoided, String zone) {
    Refusal strict = null;
    for (Rules.Lane lane : rules.lanes) {
      if (lane.fails && lane.name.equals(name)) {
        strict = new Refusal("lane", lane.id);
      }
    }
    String failing = side.failingRule;
    Refusal unrouted = new Refusal(failing.isEmpty() ? "empty" : "route", failing);
    List<Instance> own = members.getOrDefault(name, Collections.emptyList());
    List<List<Instance>> scopes =
        strict == null ? Arrays.asList(own, baseline, instances) : Arrays.asList(own);
    List<List<Instance>> tried = new ArrayList<>();
    scopes.forEach(
        group ->
            tried.add(only(group, instance -> instance.healthy && !avoided.contains(instance.id))));
    if (strict == null && failing.isEmpty()) {
      scopes.forEach(group -> tried.add(only(group, instance -> instance.healthy)));
      tried.addAll(scopes);
    }
    List<Instance> scope =
        tried.stream().filter(group -> !group.isEmpty()).findFirst().orElse(null);
    if (scope == null) {
      return new Pool(strict == null ? unrouted : strict);
    }
    List<Instance> routed = only(scope, instance -> side.to.test(instance.labels));
    if (routed.isEmpty() && !failing.isEmpty()) {
      return new Pool(unrouted);
    }
    return new Pool(routed.isEmpty() ? scope : routed, zone);
  }

  private Map<String, String> headers(Caller caller, CallContext context, Facts.Message call) {
    Map<String, String> headers = new LinkedHashMap<>();
    headers.put("ssg-caller", caller.header);
    headers.put(Membership.HEADER, memberKey);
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

  private static Instance readInstance(Json json, long nowMs) {
    Instance instance =
        new Instance(
            json.text("id"),
            json.text("host"),
            (int) json.number("port"),
            json.number("weight"),
            json.flag("healthy"),
            json.text("zone"),
            Collections.unmodifiableMap(json.get("labels").map(Json::text)));
    instance.ageS = Math.max(0, nowMs - json.number("registered_at_ms", 0)) / 1000;
    return instance;
  }
}
