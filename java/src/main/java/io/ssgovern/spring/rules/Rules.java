package io.ssgovern.spring.rules;

import io.ssgovern.spring.json.Json;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.function.DoubleSupplier;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.ToDoubleFunction;
import java.util.stream.Stream;

/** The rules of one service that are in force at one time. Mirrors {@code sdk/calls/plans.py}. */
public final class Rules {
  static final class Entrance {
    final Predicate<String> at;
    final Predicate<Facts> match;
    final double share;
    final Function<Facts, String> sticky;

    Entrance(
        Predicate<String> at,
        Predicate<Facts> match,
        double share,
        Function<Facts, String> sticky) {
      this.at = at;
      this.match = match;
      this.share = share;
      this.sticky = sticky;
    }
  }

  /** A lane. If it {@code fails}, no other instance stands in for its members. */
  public static final class Lane {
    public final String id;
    public final String name;
    public final Predicate<Map<String, String>> members;
    final List<Entrance> enter;
    public final boolean fails;

    Lane(
        String id,
        String name,
        Predicate<Map<String, String>> members,
        List<Entrance> enter,
        boolean fails) {
      this.id = id;
      this.name = name;
      this.members = members;
      this.enter = enter;
      this.fails = fails;
    }

    /** Whether the lane receives a share of ordinary users, who must not wait for a member. */
    public boolean drawsShare() {
      return enter.stream().anyMatch(entrance -> entrance.share < 1);
    }
  }

  /** A switch that is on. */
  public static final class Switch {
    public final Predicate<Facts> match;
    public final Refusal refusal;

    Switch(Json rule) {
      match = match(rule);
      refusal = new Refusal("switch", rule.text("id"), Answer.read(rule), rule.text("fallback"));
    }
  }

  /** The fault that a route injects into a share of its calls. */
  public static final class Fault {
    public final double share;
    public final double delayS;

    /** Null if the call is only delayed. */
    public final Refusal refusal;

    Fault(String rule, Json fault) {
      share = fault.number("share");
      delayS = fault.number("delay_s");
      Answer answer = Answer.read(fault.get("answer"));
      refusal = answer == null ? null : new Refusal("fault", rule, answer, "");
    }
  }

  /** The instances that a route allows; {@code failingRule} is empty if others may stand in. */
  public static final class Side {
    public final Predicate<Map<String, String>> to;
    final double weight;
    public final String failingRule;

    Side(Predicate<Map<String, String>> to, double weight, String failingRule) {
      this.to = to;
      this.weight = weight;
      this.failingRule = failingRule;
    }

    static final Side ANYWHERE = new Side(labels -> true, 1, "");
  }

  /** A route. One without a split has a single side. */
  public static final class Route {
    public final String id;
    public final Predicate<Facts> match;

    /** Null if it injects none. */
    public final Fault fault;

    final List<Side> sides;
    final Function<Facts, String> sticky;

    Route(Json rule) {
      id = rule.text("id");
      match = match(rule);
      fault = rule.get("fault").isNull() ? null : new Fault(id, rule.get("fault"));
      String failing = fails(rule) ? id : "";
      Function<Json, Side> side =
          json -> new Side(Matching.labels(json.get("to")), json.number("weight"), failing);
      sides = rule.get("split").list(side);
      sticky = Facts.reader(rule.text("sticky"));
    }
  }

  /** When a failed attempt is repeated. */
  public static final class Retry {
    static final Retry DEFAULT =
        new Retry(
            Arrays.asList("connect", "refused", "reset", "timeout", "502", "503"),
            2,
            0.2,
            Arrays.asList("GET", "HEAD", "OPTIONS", "PUT", "DELETE"),
            0.025);

    public final List<String> on;
    public final int attempts;
    public final double budget;
    public final List<String> methods;
    public final double backoffS;

    Retry(List<String> on, int attempts, double budget, List<String> methods, double backoffS) {
      this.on = on;
      this.attempts = attempts;
      this.budget = budget;
      this.methods = methods;
      this.backoffS = backoffS;
    }
  }

  /** A time-out that the rule does not set is infinite. */
  public static final class Call {
    /** The SDK's default, which leaves its zone at 70% of 100 connections. */
    private static final Call DEFAULT =
        new Call(Json.parse("{\"near\":\"zone\",\"by\":\"least-loaded\",\"spill_calls\":70}"));

    public final Predicate<Facts> match;
    public final boolean isNear;
    public final Function<Facts, String> hash;

    /** For a call without a value to hash: least-loaded, round-robin, or else at random. */
    public final String by;

    /** The calls in flight at an instance of the caller's zone, from which other zones help. */
    public final double spillCalls;

    public final double warmupS;
    public final double timeoutS;
    public final double attemptTimeoutS;
    public final Retry retry;

    Call(Json rule) {
      match = match(rule);
      isNear = "zone".equals(rule.text("near"));
      hash = Facts.reader(rule.text("hash"));
      by = rule.text("by");
      spillCalls = rule.number("spill_calls", Double.POSITIVE_INFINITY);
      warmupS = rule.number("warmup_s", 0);
      timeoutS = seconds(rule, "timeout_ms");
      attemptTimeoutS = seconds(rule, "attempt_timeout_ms");
      retry = rule.get("retry").isNull() ? Retry.DEFAULT : readRetry(rule.get("retry"));
    }
  }

  public final List<Lane> lanes;
  public final List<Switch> switches;
  public final List<Route> routes;
  public final List<Call> calls;
  public final List<LimitRule> limits;
  public final List<BreakerRule> breakers;
  public final List<String> sentLabels;

  /** The ids of these rules, of all kinds. */
  public final List<String> ids = new ArrayList<>();

  /** Why rules are skipped. A rule without one of its conditions would match too much. */
  public final List<String> faults = new ArrayList<>();

  private final long nowMs;
  private long endsMs = Long.MAX_VALUE;

  /** Compiles the rules of a poll's answer that have not ended at this Unix time. */
  public Rules(Json rules, long nowMs) {
    this.nowMs = nowMs;
    lanes = inForce(rules.get("lanes"), Rules::readLane);
    switches = inForce(rules.get("switches"), Switch::new);
    routes = inForce(rules.get("routes"), Route::new);
    calls = inForce(rules.get("calls"), Call::new);
    limits = inForce(rules.get("limits"), LimitRule::new);
    breakers = inForce(rules.get("breakers"), BreakerRule::new);
    sentLabels = rules.get("sent_labels").list(Json::text);
  }

  /** Returns the Unix time at which the next of these rules ends. */
  public long endsMs() {
    return endsMs;
  }

  /** Returns the lane that a request enters at a service. Without random, shares are skipped. */
  public String laneEntered(String service, Facts facts, DoubleSupplier random) {
    for (Lane lane : lanes) {
      for (Entrance entrance : lane.enter) {
        if (entrance.at.test(Facts.present(service)) && entrance.match.test(facts)) {
          if (entrance.share >= 1
              || random != null
                  && point(entrance.sticky, facts, lane.name, random) < entrance.share) {
            return lane.name;
          }
        }
      }
    }
    return "";
  }

  /** Returns the names of the fallbacks in these rules. */
  public Stream<String> fallbacks() {
    return Stream.concat(
            switches.stream().map(switchRule -> switchRule.refusal),
            breakers.stream().map(breaker -> breaker.refusal))
        .map(refusal -> refusal.fallback)
        .filter(name -> !name.isEmpty());
  }

  /** Returns the first call rule that matches, or the defaults. */
  public Call plan(Facts facts) {
    return first(calls, call -> call.match, facts, Call.DEFAULT);
  }

  /** Returns the side of the first route that matches. */
  public Side side(Facts facts, DoubleSupplier random) {
    Route route = first(routes, candidate -> candidate.match, facts, null);
    return route == null
        ? Side.ANYWHERE
        : byWeight(route.sides, side -> side.weight, point(route.sticky, facts, "", random));
  }

  /** Returns the first rule that matches a request. */
  public static <T> T first(
      List<T> rules, Function<T, Predicate<Facts>> match, Facts facts, T otherwise) {
    for (T rule : rules) {
      if (match.apply(rule).test(facts)) {
        return rule;
      }
    }
    return otherwise;
  }

  /** Returns the item into whose share of the weights a point in [0, 1) falls. */
  public static <T> T byWeight(List<T> items, ToDoubleFunction<T> weight, double point) {
    double total = 0;
    for (T item : items) {
      total += weight.applyAsDouble(item);
    }
    double sum = 0;
    for (T item : items) {
      sum += weight.applyAsDouble(item);
      if (point * total < sum) {
        return item;
      }
    }
    return items.get(items.size() - 1);
  }

  private static double point(
      Function<Facts, String> sticky, Facts facts, String salt, DoubleSupplier random) {
    String value = Facts.present(sticky.apply(facts));
    return value == null ? random.getAsDouble() : Sticky.point(value, salt);
  }

  private <T> List<T> inForce(Json rules, Function<Json, T> read) {
    List<T> found = new ArrayList<>();
    for (Json rule : rules.list(json -> json)) {
      long untilMs =
          rule.get("until_ms").isNull() ? Long.MAX_VALUE : (long) rule.number("until_ms");
      try {
        if (nowMs < untilMs) {
          found.add(read.apply(rule));
          ids.add(rule.text("id"));
          endsMs = Math.min(endsMs, untilMs);
        }
      } catch (IllegalArgumentException e) {
        faults.add("skipped " + rule.text("id") + ": " + e.getMessage());
      }
    }
    return found;
  }

  private static Lane readLane(Json rule) {
    List<Entrance> enter = rule.get("enter").list(Rules::readEntrance);
    Predicate<Map<String, String>> members = Matching.labels(rule.get("members"));
    return new Lane(rule.text("id"), rule.text("name"), members, enter, fails(rule));
  }

  private static Entrance readEntrance(Json each) {
    Predicate<String> at = Matching.patterns(each.get("at"));
    return new Entrance(at, match(each), each.number("share"), Facts.reader(each.text("sticky")));
  }

  private static Retry readRetry(Json retry) {
    return new Retry(
        retry.get("on").list(Json::text),
        (int) retry.number("attempts"),
        retry.number("budget"),
        retry.get("methods").list(Json::text),
        seconds(retry, "backoff_ms"));
  }

  private static double seconds(Json rule, String name) {
    return rule.get(name).isNull() ? Double.POSITIVE_INFINITY : rule.number(name) / 1000;
  }

  private static Predicate<Facts> match(Json rule) {
    return Matching.match(rule.get("match"));
  }

  private static boolean fails(Json rule) {
    return "fail".equals(rule.text("otherwise"));
  }
}
