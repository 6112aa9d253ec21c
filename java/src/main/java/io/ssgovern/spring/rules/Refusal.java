package io.ssgovern.spring.rules;

/** Why a call is not sent, and what its caller gets instead. Mirrors {@code calls/refusal.py}. */
public final class Refusal {
  /** Ends the description of a limit's refusal. */
  public static final String LIMIT_REACHED = " is reached; try again later";

  /** One of switch, limit, breaker, fault, lane, route, empty and deadline. */
  public final String kind;

  /** The id of the rule, such as {@code orders.limit#per user}. It may be empty. */
  public final String rule;

  /** Null if the rule has none. */
  public final Answer answer;

  /** The name of the fallback, which a hook tries before the answer. It may be empty. */
  public final String fallback;

  /** Creates a refusal that has neither an answer nor a fallback. */
  public Refusal(String kind, String rule) {
    this(kind, rule, null, "");
  }

  /** The answer may be null, and the fallback may be empty. */
  public Refusal(String kind, String rule, Answer answer, String fallback) {
    this.kind = kind;
    this.rule = rule;
    this.answer = answer;
    this.fallback = fallback;
  }

  /** Whether the rule has an answer or names a fallback. */
  public boolean hasSubstitute() {
    return answer != null || !fallback.isEmpty();
  }

  /** Whether the rule's author has chosen the response. A bare 429 or 503 is only the default. */
  public boolean hasOwnAnswer() {
    boolean isDefault =
        answer != null
            && !"fault".equals(kind)
            && answer.status == ("limit".equals(kind) ? 429 : 503)
            && answer.body.length == 0
            && answer.headers.keySet().stream().allMatch("retry-after"::equals);
    return !fallback.isEmpty() || answer != null && !isDefault;
  }

  /** Whether the call only lacks an instance, which each client reports in its own way. */
  public boolean leavesNoAnswer() {
    return !hasSubstitute()
        && ("empty".equals(kind) || "lane".equals(kind) || "route".equals(kind));
  }

  /** Returns the rule's answer, or else the status that stands for the refusal. */
  public Answer response() {
    return answer != null ? answer : Answer.of("deadline".equals(kind) ? 504 : 503);
  }

  /** Explains the refusal of a call, for an exception's message. */
  public String describe(String service) {
    switch (kind) {
      case "switch":
        return service + ": the switch " + rule + " is on";
      case "limit":
        return service + ": the limit " + rule + LIMIT_REACHED;
      case "breaker":
        return service + ": the breaker " + rule + " is open after failures; try again later";
      case "fault":
        return service + ": the route " + rule + " injects a fault";
      case "deadline":
        return service + ": no time is left for the call";
      default:
        return service + ": no instance can take the call";
    }
  }
}
