package io.ssgovern.spring.calls;

import io.ssgovern.spring.rules.Rules;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeParseException;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.DoubleSupplier;

/**
 * The attempts of one call: their instances and time-outs, and whether another one follows. Mirrors
 * the SDK's {@code sdk/calls/call.py}.
 *
 * <p>No I/O: a client's hook sends each attempt and reports its outcome, and the balancer calls
 * {@link #choose} in between. An attempt for which no instance was chosen has no time-out and is
 * not retried, so a hook need not know whether its client balances. One thread uses it at a time.
 */
public final class Attempts {
  /** Returned instead of a pause if the call is over. */
  public static final long NO_RETRY = -1;

  /** Stands for the attempts of a call to which time-outs and retries do not apply. */
  public static final Attempts EXEMPT = new Attempts(null, null);

  /** The longest Retry-After that a call without a time-out waits for. */
  private static final double RETRY_AFTER_S_MAX = 5;

  /** Added before rounding down, so that 800 ms do not become 799. */
  private static final double ROUNDING_MS = 0.01;

  public final String service;

  /** The name of the client if it cannot end an attempt early; otherwise null. */
  public final String clientWithoutTimeouts;

  private final DoubleSupplier clockS;
  private final DoubleSupplier random;
  private final Set<String> tried = new HashSet<>();
  private Target target;
  private Target.Decision decision;
  private Outcomes outcomes;
  private int servedAttempt;
  private int number;
  private double deadlineS;
  private double timeoutS;

  /** The instance of the attempt that has no outcome yet, or null. */
  private Target.Instance sentTo;

  /** Why the last attempt had no response, or null. */
  private String error;

  private boolean hasFailed;

  public Attempts(String service, String clientWithoutTimeouts) {
    this(service, clientWithoutTimeouts, () -> System.nanoTime() / 1e9, Target.RANDOM);
  }

  /** Receives the clock and the random numbers, which a test controls. */
  public Attempts(
      String service, String clientWithoutTimeouts, DoubleSupplier clockS, DoubleSupplier random) {
    this.service = service;
    this.clientWithoutTimeouts = clientWithoutTimeouts;
    this.clockS = clockS;
    this.random = random;
  }

  /** Returns the decision that all attempts keep, or null before the first attempt. */
  public Target.Decision decision() {
    return decision;
  }

  /** Starts the call's time. {@code servedAttempt} is that of the request which causes the call. */
  public void begin(Target.Decision decision, Outcomes outcomes, int servedAttempt) {
    this.decision = decision;
    this.outcomes = outcomes;
    this.servedAttempt = servedAttempt;
    double nowS = clockS.getAsDouble();
    deadlineS = nowS + decision.plan.timeoutS;
    outcomes.countCall(nowS);
  }

  /** Starts an attempt, and returns its instance. Returns null if the service has none left. */
  public Target.Instance choose(Target now, Target.Caller caller) {
    target = now;
    double nowS = clockS.getAsDouble();
    Outcomes.Avoided avoided = outcomes.avoided(target, nowS);
    List<Target.Instance> allowed =
        number == 0 && avoided.ejected.isEmpty() && avoided.restingS.isEmpty()
            ? decision.instances
            : Target.narrowed(decision, candidates(avoided), caller);
    if (allowed.isEmpty()) {
      return null;
    }
    number++;
    timeoutS = Math.min(deadlineS - nowS, decision.plan.attemptTimeoutS);
    sentTo = Rules.byWeight(allowed, each -> each.weight, random.getAsDouble());
    return sentTo;
  }

  /** Returns the time that the present attempt may take; 0 if it has no limit. */
  public long timeoutMs() {
    boolean hasNone = sentTo == null || Double.isInfinite(timeoutS);
    return hasNone ? 0 : Math.max(1, (long) (timeoutS * 1000 + ROUNDING_MS));
  }

  /** Returns the headers of the present attempt. */
  public Map<String, String> headers() {
    Map<String, String> headers = new LinkedHashMap<>(decision.headers);
    if (timeoutMs() > 0 && clientWithoutTimeouts == null) {
      headers.put("ssg-timeout", Long.toString(timeoutMs()));
    }
    if (number > 1 || servedAttempt > 1) {
      headers.put("ssg-attempt", Integer.toString(Math.max(number, servedAttempt)));
    }
    return headers;
  }

  /** Whether the present attempt may be repeated after it was sent, for which it needs its body. */
  public boolean mayRepeat() {
    // The repeat of a call that has joined a transaction would add a second branch.
    return sentTo != null
        && !decision.isInTransaction
        && number < decision.plan.retry.attempts
        && decision.plan.retry.methods.contains(decision.method);
  }

  /** Whether the call has ended in a failure that rules cover, which Spring must not retry. */
  public boolean hasFailed() {
    return hasFailed;
  }

  /** Reports a response. Returns the milliseconds to wait before a retry, or NO_RETRY. */
  public long answered(int status, String retryAfter, boolean hasBody) {
    return onOutcome(status, null, retryAfterS(retryAfter), hasBody);
  }

  /**
   * Reports an attempt without a response, as connect, refused, reset or timeout. Null stands for a
   * fault of the caller. Returns the same as {@link #answered}.
   */
  public long failed(String kind, boolean hasBody) {
    sentTo = kind == null ? null : sentTo;
    return onOutcome(0, kind, 0, hasBody);
  }

  private long onOutcome(int status, String kind, double askedS, boolean hasBody) {
    Target.Instance instance = sentTo;
    final boolean isRepeatable = mayRepeat() && hasBody;
    sentTo = null;
    if (instance == null) {
      return NO_RETRY;
    }
    error = kind;
    tried.add(instance.id);
    double nowS = clockS.getAsDouble();
    boolean isFault = kind != null || status >= 500;
    outcomes.record(instance.id, isFault, status == 503 ? askedS : 0, nowS);

    Rules.Retry policy = decision.plan.retry;
    boolean isNamed =
        kind == null
            ? policy.on.contains(Integer.toString(status))
                || policy.on.contains(status / 100 + "xx")
            : policy.on.contains(kind);
    hasFailed = isFault || isNamed;
    boolean isSafe = isRepeatable || "connect".equals(kind) || "refused".equals(kind) && hasBody;
    // Without attempt-timeout, the time-out was that of the whole call or of the application.
    boolean isOver = "timeout".equals(kind) && Double.isInfinite(decision.plan.attemptTimeoutS);
    return isNamed && isSafe && !isOver && number < policy.attempts
        ? pauseMs(instance.id, status, askedS, nowS)
        : NO_RETRY;
  }

  private long pauseMs(String failedId, int status, double askedS, double nowS) {
    Outcomes.Avoided avoided = outcomes.avoided(target, nowS);
    List<Target.Instance> next = candidates(avoided);
    boolean hasUntried = !next.isEmpty() && !tried.contains(next.get(0).id);
    if ("connect".equals(error) && nowS < deadlineS && hasUntried) {
      // The request has not reached the service, so a retry adds no load.
      return 0;
    }
    // A 503 speaks for one instance. Other statuses, such as 429, speak of the caller.
    double demandedS = askedS;
    if (status == 503 && askedS > 0 && next.stream().noneMatch(each -> each.id.equals(failedId))) {
      demandedS =
          next.stream().mapToDouble(e -> avoided.restingS.getOrDefault(e.id, 0.0)).min().orElse(0);
    }
    Rules.Retry policy = decision.plan.retry;
    double backoffS = policy.backoffS * Math.pow(2, number - 1) * (0.5 + random.getAsDouble());
    double pauseS = Math.max(backoffS, demandedS);
    boolean isTooLate =
        nowS + pauseS >= deadlineS || demandedS > RETRY_AFTER_S_MAX && Double.isInfinite(deadlineS);
    // Calls that a retry causes are not retried, so the retries of a chain do not multiply.
    return isTooLate || servedAttempt > 1 || !outcomes.spendRetry(policy.budget, nowS)
        ? NO_RETRY
        : (long) Math.rint(pauseS * 1000);
  }

  private List<Target.Instance> candidates(Outcomes.Avoided avoided) {
    return target.candidates(decision, avoided, tried, error != null);
  }

  /** Returns 0 for a header that is neither seconds nor a date. */
  private static double retryAfterS(String header) {
    String text = header == null || header.length() > 64 ? "" : header.trim();
    if (text.isEmpty()) {
      return 0;
    } else if (text.matches("[0-9]+([.][0-9]+)?")) {
      return Double.parseDouble(text);
    }
    try {
      long dateS = ZonedDateTime.parse(text, DateTimeFormatter.RFC_1123_DATE_TIME).toEpochSecond();
      return Math.max(0, dateS - System.currentTimeMillis() / 1000.0);
    } catch (DateTimeParseException malformed) {
      return 0;
    }
  }
}
