package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.limits.Bulkhead;
import io.ssgovern.spring.limits.Limiter;
import io.ssgovern.spring.limits.RateLimiter;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.LimitRule;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.runtime.CallRuntime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;

/**
 * The switches, limits, breakers and faults of one name, with their counters. Mirrors the SDK's
 * {@code calls/guard.py} and a part of {@code calls/target.py}.
 *
 * <p>No I/O. Safe for any thread. Invariant: once {@link #configure} returns, every new call obeys
 * the new rules, and a rule that stays keeps its counters.
 */
public final class Guard {
  /** Where a guard stands, which decides the rules that it applies. */
  public enum Place {
    /** In front of this process's own service. */
    INCOMING,
    /** In front of the calls to another service. */
    OUTGOING,
    /**
     * Around a piece of code. No process of ours is at the other end, so the caller applies the
     * callee's limits too, and the rules for all services do not apply.
     */
    BLOCK
  }

  /** One limit with its counters. */
  static final class Limit {
    private static final double LOG_EVERY_S = 60;

    final Limiter limiter;
    final LongAdder rejected = new LongAdder();
    volatile LimitRule rule;
    private volatile double loggedS = Double.NEGATIVE_INFINITY;

    Limit(Limiter limiter) {
      this.limiter = limiter;
    }

    boolean isLogDue(double nowS) {
      boolean isDue = nowS - loggedS >= LOG_EVERY_S;
      if (isDue) {
        loggedS = nowS;
      }
      return isDue;
    }
  }

  /** The calls that one rule has passed and refused. */
  static final class Tally {
    final LongAdder passed = new LongAdder();
    final LongAdder refused = new LongAdder();

    /** Java 8 can lose a count in a reset, so the reporter remembers what it has reported. */
    long reportedPassed;

    long reportedRefused;
  }

  /** A live, read-only view of a limit or breaker. Its counts are those since the process began. */
  public final class RuleView {
    public final String id;
    public final boolean isBreaker;

    private RuleView(String id, boolean isBreaker) {
      this.id = id;
      this.isBreaker = isBreaker;
    }

    public long passed() {
      return tally(id).passed.sum();
    }

    public long refused() {
      return tally(id).refused.sum();
    }

    /**
     * Returns the instances or methods whose circuits are open. "" stands for the whole service.
     */
    public List<String> openCircuits() {
      return breakers.values().stream()
          .filter(group -> group.rule().id.equals(id))
          .flatMap(group -> group.opened().keySet().stream())
          .collect(Collectors.toList());
    }
  }

  /** The rules of one revision. A call keeps the plan with which it has begun. */
  static final class Plan {
    final List<Rules.Switch> switches = new ArrayList<>();
    final List<Rules.Route> routes = new ArrayList<>();
    final List<Limit> limits = new ArrayList<>();
    final Set<String> keyNames = new TreeSet<>();
    final List<BreakerGroup> ofService = new ArrayList<>();
    final List<BreakerGroup> ofMethods = new ArrayList<>();

    /** The last one is the default, which matches every call. */
    final List<BreakerGroup> ofInstances = new ArrayList<>();
  }

  public final String name;
  final CallRuntime runtime;
  final KeySources keys;
  volatile Plan plan = new Plan();

  /** Whether there are instances to which {@code probe.http} can be sent. */
  volatile boolean hasInstances;

  public final Place place;
  private final Function<LimitRule, Limiter> shared;
  private final Consumer<Circuit> httpProbes;
  private final Map<String, Tally> tallies = new ConcurrentHashMap<>();
  private Map<List<Object>, Limit> limits = new HashMap<>();
  private volatile Map<List<Object>, BreakerGroup> breakers = new HashMap<>();

  /**
   * Creates a guard without rules.
   *
   * @param shared creates the limiter of a shared limit
   * @param httpProbes receives, perhaps repeatedly, each open circuit whose rule has probe.http
   */
  public Guard(
      String name,
      Place place,
      CallRuntime runtime,
      KeySources keys,
      Function<LimitRule, Limiter> shared,
      Consumer<Circuit> httpProbes) {
    this.name = name;
    this.place = place;
    this.runtime = runtime;
    this.keys = keys;
    this.shared = shared;
    this.httpProbes = httpProbes;
    configure(Target.UNKNOWN.rules);
  }

  /** Starts a call without a time-out. */
  public GuardedCall begin(Facts facts) {
    return new GuardedCall(this, facts, "", Double.POSITIVE_INFINITY, false);
  }

  /** Whether any limit is in force. */
  public boolean hasLimits() {
    return !plan.limits.isEmpty();
  }

  /** Returns the keys that limits name, and that the application never supplies here. */
  public List<String> missingKeys() {
    return plan.keyNames.stream()
        .filter(key -> !keys.supplies(this, key))
        .collect(Collectors.toList());
  }

  /** With one counter for everybody, a limit with a misspelt key would stop the whole service. */
  boolean hasKeysOf(LimitRule rule) {
    return rule.keyNames.isEmpty()
        || rule.keyNames.stream().allMatch(key -> keys.supplies(this, key));
  }

  /** Returns the ids of the limits and breakers in force. */
  public synchronized Set<String> ruleIds() {
    Set<String> ids = new HashSet<>();
    limits.values().forEach(limit -> ids.add(limit.rule.id));
    breakers.values().forEach(group -> ids.add(group.rule().id));
    return ids;
  }

  /** Returns the limits and breakers in force. */
  public List<RuleView> views() {
    List<RuleView> views = new ArrayList<>();
    plan.limits.forEach(limit -> views.add(new RuleView(limit.rule.id, false)));
    breakers.values().forEach(group -> views.add(new RuleView(group.rule().id, true)));
    return views;
  }

  /** Reports what the rules have decided since the last call, and how many breakers are open. */
  public void report(Recorder recorder, long timeMs, Samples samples) {
    tallies.forEach(
        (rule, tally) -> {
          long passed = tally.passed.sum() - tally.reportedPassed;
          long refused = tally.refused.sum() - tally.reportedRefused;
          tally.reportedPassed += passed;
          tally.reportedRefused += refused;
          if (passed + refused > 0) {
            recorder.addRule(timeMs, place == Place.INCOMING ? "" : name, rule, passed, refused);
          }
        });
    for (BreakerGroup group : breakers.values()) {
      if (!group.opened().isEmpty()) {
        String what = isOfInstances(group.rule()) ? "instances.ejected" : "breakers.open";
        samples.add("process." + what, group.opened().size(), "service", name);
      }
    }
  }

  /** Returns the highest use of a limit on concurrent calls without a key; NaN if there is none. */
  public double load() {
    return plan.limits.stream()
        .filter(limit -> limit.limiter instanceof Bulkhead && limit.rule.by.isEmpty())
        .mapToDouble(limit -> ((Bulkhead) limit.limiter).load())
        .max()
        .orElse(Double.NaN);
  }

  Tally tally(String rule) {
    Tally known = tallies.get(rule);
    return known == null ? tallies.computeIfAbsent(rule, any -> new Tally()) : known;
  }

  /** Whether a circuit is open, and its rule is in force and asks for HTTP probes. */
  public boolean wantsHttpProbes(Circuit circuit) {
    return breakers.containsValue(circuit.group)
        && circuit.group.opened().get(circuit.key) == circuit
        && !circuit.group.rule().probeHttp.isEmpty();
  }

  /** Obeys these rules from the next call on. */
  public synchronized void configure(Rules rules) {
    Plan next = new Plan();
    rules.switches.stream()
        .filter(thrown -> applies(thrown.refusal.rule))
        .forEach(next.switches::add);
    if (rules.routes.stream().anyMatch(route -> route.fault != null)) {
      rules.routes.stream().filter(route -> applies(route.id)).forEach(next.routes::add);
    }
    planLimits(rules, next);
    planBreakers(rules, next);
    plan = next;
    breakers.values().forEach(group -> group.opened().values().forEach(this::maybeProbe));
  }

  private boolean applies(String id) {
    return place != Place.BLOCK || !id.startsWith("*.");
  }

  private boolean applies(LimitRule rule) {
    return place == Place.BLOCK
        ? applies(rule.id) && !"gateway".equals(rule.at)
        : (place == Place.INCOMING) == "callee".equals(rule.at);
  }

  /** Limits apply in this order: concurrency, adaptive, rate. */
  private void planLimits(Rules rules, Plan next) {
    List<LimitRule> own = rules.limits.stream().filter(this::applies).collect(Collectors.toList());
    own.sort(Comparator.comparing(LimitRule::isRate).thenComparing(LimitRule::isAdaptive));
    Map<List<Object>, Limit> gone = limits;
    limits = new HashMap<>();
    for (LimitRule rule : own) {
      List<Object> identity = Arrays.asList(rule.id, rule.isRate(), rule.by, rule.isShared);
      Limit limit = gone.remove(identity);
      if (limit != null) {
        limit.limiter.configure(rule, runtime.nowS());
      } else if (rule.isRate()) {
        limit = new Limit(rule.isShared ? shared.apply(rule) : new RateLimiter(rule));
      } else {
        limit = new Limit(new Bulkhead(rule));
      }
      limit.rule = rule;
      limits.put(identity, limit);
      next.limits.add(limit);
      next.keyNames.addAll(rule.keyNames);
    }
    gone.values().forEach(dropped -> dropped.limiter.close());
  }

  private void planBreakers(Rules rules, Plan next) {
    List<BreakerRule> own = new ArrayList<>(rules.breakers);
    own.removeIf(breaker -> !applies(breaker.id));
    if (place == Place.OUTGOING) {
      own.add(BreakerRule.DEFAULT_EJECTION);
    }
    Map<List<Object>, BreakerGroup> kept = new HashMap<>();
    for (BreakerRule rule : own) {
      List<Object> identity = Arrays.asList(rule.id, rule.level);
      BreakerGroup group =
          breakers.getOrDefault(identity, new BreakerGroup(rule, this::onTransition));
      group.configure(rule);
      kept.put(identity, group);
      if ("method".equals(rule.level)) {
        next.ofMethods.add(group);
      } else {
        // A block is its own only instance.
        (isOfInstances(rule) ? next.ofInstances : next.ofService).add(group);
      }
    }
    breakers = kept;
  }

  private boolean isOfInstances(BreakerRule rule) {
    return place == Place.OUTGOING && "instance".equals(rule.level);
  }

  private void onTransition(Circuit circuit, String reason) {
    BreakerRule rule = circuit.group.rule();
    boolean isInstance = isOfInstances(rule);
    String subject = isInstance ? "instance " : "breaker of ";
    subject = name + ": " + subject + (circuit.key.isEmpty() ? "the service" : circuit.key);
    String cause = ": " + reason + " (rule " + rule.id + ")";
    if (circuit.permit() == Circuit.NO_PERMIT) {
      String state = isInstance ? " is ejected for " : " is open for ";
      runtime.warn(subject + state + circuit.openForS() + " s" + cause);
      maybeProbe(circuit);
    } else {
      runtime.info(subject + (isInstance ? " is back" : " is closed") + cause);
    }
  }

  private void maybeProbe(Circuit circuit) {
    if (place == Place.OUTGOING && !circuit.group.rule().probeHttp.isEmpty()) {
      httpProbes.accept(circuit);
    }
  }
}
