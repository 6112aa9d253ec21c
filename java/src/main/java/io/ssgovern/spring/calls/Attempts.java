package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.runtime.CallRuntime;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeParseException;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.function.LongConsumer;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/**
 * One HTTP call: its way through the callee's guard, the instances and time-outs of its attempts,
 * and whether another attempt follows. Mirrors the SDK's {@code sdk/calls/call.py}.
 *
 * <p>No I/O: a client's hook sends each attempt and reports its outcome, and the balancer calls
 * {@link #begin} and {@link #choose} in between. An attempt for which no instance was chosen has no
 * time-out and is not retried, so a hook need not know whether its client balances.
 *
 * <p>Safe for any thread. Invariant: after {@link #end}, which a hook must call, the call holds no
 * place in a limit and no permit of a breaker, and no longer counts as load on an instance.
 */
public final class Attempts {
  /** Returned instead of a pause if the call is over. */
  public static final long NO_RETRY = -1;

  /** The header of a response that has failed, whatever its status. */
  public static final String MARK = "ssg-failed";

  /** The longest Retry-After that a call without a time-out waits for. */
  private static final double RETRY_AFTER_S_MAX = 5;

  /** Added before rounding down, so that 800 ms do not become 799. */
  private static final double ROUNDING_MS = 0.01;

  /** A cancelled attempt has timed out if it took this long, and clearly longer than usual. */
  private static final double HUNG_S_MIN = 0.05;

  private static final double FAIR_ATTEMPT_S = 0.25;

  public final String service;

  /** The name of the client if it cannot end an attempt early; otherwise null. */
  public final String clientWithoutTimeouts;

  private final Set<String> tried = new HashSet<>();
  private String route = "";
  private String userIp;
  private boolean isSingle;
  private BiFunction<Refusal, Facts.Message, Answer> answers = (why, request) -> why.response();
  private LongConsumer onAttempt = timeoutMs -> {};
  private SentCall record = SentCall.NONE;
  private CallRuntime runtime;
  private Callee callee;
  private GuardedCall guarded;
  private BreakerGroup ejection;
  private Target target;
  private Target.Decision decision;
  private Rules.Side side;
  private Refusal refusal;
  private int servedAttempt;
  private int number;
  private double attemptS;
  private double timeoutS;

  /** The instance of the attempt that has no outcome yet, or null. */
  private Target.Instance sentTo;

  private Upstream upstream;
  private Circuit circuit;
  private long permit;
  private int status;
  private boolean isMarked;

  /** Why the last attempt had no response, or null. */
  private String error;

  /** Whether the caller has left. A breaker takes that for a time-out sooner than counts do. */
  private boolean isCancelled;

  private boolean hasFailed;
  private boolean isEnded;

  public Attempts(String service, String clientWithoutTimeouts) {
    this.service = service;
    this.clientWithoutTimeouts = clientWithoutTimeouts;
  }

  /** Names the template of the call's path, by which a breaker tells methods apart. */
  public synchronized Attempts onRoute(String template) {
    route = template;
    return this;
  }

  /** Marks a call that a gateway forwards for a user with this address. */
  public synchronized Attempts ofGateway(String ip) {
    userIp = ip;
    return this;
  }

  /** Marks a call that can be neither cut nor repeated. */
  public synchronized Attempts single() {
    isSingle = true;
    return this;
  }

  /** Sets the function that turns a refusal into a response, which may run a fallback. */
  public synchronized void answeredBy(BiFunction<Refusal, Facts.Message, Answer> function) {
    answers = function;
  }

  /** Sets a listener that receives the {@link #timeoutMs} of each attempt when it starts. */
  public synchronized void onAttempt(LongConsumer listener) {
    onAttempt = listener;
  }

  /** Starts the call's record, before it begins. */
  public synchronized void record(Recorder recorder, Target.Decision first, CallContext context) {
    record = recorder.send(context.span, service, first.facts.message, route, first.lane);
  }

  /** Returns the response that replaces the call's exception, or null if the exception stands. */
  public Answer substitute() {
    Refusal why = refusal();
    return why == null || why.leavesNoAnswer() ? null : answers.apply(why, request());
  }

  public synchronized boolean isOfGateway() {
    return userIp != null;
  }

  /** Returns the address of a gateway's user, or an empty text. */
  public synchronized String ip() {
    return userIp == null ? "" : userIp;
  }

  /** Returns the decision that all attempts keep, or null before the first attempt. */
  public synchronized Target.Decision decision() {
    return decision;
  }

  /** Returns why the call is not sent, or why a fallback replaces its failure; or null. */
  public synchronized Refusal refusal() {
    return refusal;
  }

  /** Returns the request as rules see it, once the call has begun. */
  public synchronized Facts.Message request() {
    return decision.facts.message;
  }

  /**
   * Starts the call's time, and returns its way through the guard, for which it may have to wait.
   *
   * @param servedAttempt that of the request which causes the call
   */
  public synchronized GuardedCall begin(
      Target.Decision decision, Callee callee, int servedAttempt) {
    this.decision = decision;
    this.callee = callee;
    this.servedAttempt = servedAttempt;
    runtime = callee.guard.runtime;
    target = decision.target;
    side = decision.side;
    double limitS = isSingle ? Double.POSITIVE_INFINITY : decision.plan.timeoutS;
    guarded = new GuardedCall(callee.guard, decision.facts, route, limitS, userIp != null);
    ejection = guarded.ejection();
    if (isEnded) {
      // The caller has cancelled while the balancer was waiting for the service's first list.
      end();
    }
    return guarded;
  }

  /**
   * Starts an attempt, and returns its instance. Returns null if the call has a refusal instead.
   */
  public synchronized Target.Instance choose(Target now) {
    refusal = side == null ? decision.refusal : guarded.refusal();
    if (refusal != null || isEnded) {
      refusal = refusal == null ? new Refusal("deadline", "") : refusal;
      return null;
    }
    double nowS = runtime.nowS();
    if (now.rules != target.rules) {
      // An outdated route must not be applied to new instances.
      side = now.rules.side(decision.facts, runtime::random);
    }
    target = now;
    callee.list(target);
    if (number == 0) {
      callee.retries.count(nowS);
      Target.Instance probed = probe(nowS);
      if (probed != null) {
        return start(probed, nowS);
      }
    }
    Pool pool = candidates(nowS);
    if (number > 0 && nowS >= guarded.deadlineS) {
      refusal = new Refusal("deadline", "");
    } else if (pool.refusal != null) {
      refusal =
          "breaker".equals(pool.refusal.kind) ? pool.refusal : guarded.withFallback(pool.refusal);
    } else {
      permit = Circuit.NO_PERMIT;
      return start(pool.pick(decision.plan, decision.hashed, callee, nowS), nowS);
    }
    if (number == 0) {
      guarded.refuse(refusal);
    }
    return null;
  }

  /** Returns the time that the present attempt may take; 0 if it has no limit. */
  public synchronized long timeoutMs() {
    boolean hasNone = sentTo == null || isSingle || Double.isInfinite(timeoutS);
    return hasNone ? 0 : Math.max(1, (long) (timeoutS * 1000 + ROUNDING_MS));
  }

  /** Returns the headers of the present attempt. */
  public synchronized Map<String, String> headers() {
    Map<String, String> headers = new LinkedHashMap<>(decision.headers);
    record.writeHeaders(headers::put);
    if (timeoutMs() > 0 && clientWithoutTimeouts == null) {
      headers.put("ssg-timeout", Long.toString(timeoutMs()));
    }
    if (number > 1 || servedAttempt > 1) {
      headers.put("ssg-attempt", Integer.toString(Math.max(number, servedAttempt)));
    }
    return headers;
  }

  /** Whether the present attempt may be repeated after it was sent, for which it needs its body. */
  public synchronized boolean mayRepeat() {
    // The repeat of a call that has joined a transaction would add a second branch.
    return sentTo != null
        && !request().isInTransaction()
        && number < decision.plan.retry.attempts
        && decision.plan.retry.methods.contains(request().method);
  }

  /** Whether the call has ended in a failure that rules cover, which Spring must not retry. */
  public synchronized boolean hasFailed() {
    return hasFailed || refusal != null;
  }

  /**
   * Reports a response. Returns the milliseconds to wait before a retry, or NO_RETRY.
   *
   * @param headers returns the response's header with a name in lower case, or null
   */
  public synchronized long answered(int code, UnaryOperator<String> headers, boolean hasBody) {
    if (sentTo != null) {
      isMarked = headers.apply(MARK) != null;
      record.setMarked(isMarked);
    }
    if (sentTo != null && code < 500 && code != 429) {
      callee.usualS += (runtime.nowS() - attemptS - callee.usualS) / 8;
      upstream.distrust = Math.max(0, upstream.distrust - 1);
    }
    return onOutcome(code, null, retryAfterS(headers.apply("retry-after")), hasBody);
  }

  /**
   * Reports an attempt without a response, as connect, refused, reset or timeout. Null stands for a
   * fault of the caller. Returns the same as {@link #answered}, and may set a refusal.
   */
  public synchronized long failed(String kind, boolean hasBody) {
    if (kind == null) {
      dropAttempt();
    }
    return onOutcome(0, kind, 0, hasBody);
  }

  /** Ends the call. An attempt without an outcome counts as cancelled. Later calls do nothing. */
  public synchronized void end() {
    isEnded = true;
    if (guarded == null) {
      return;
    } else if (sentTo != null) {
      // Callers bound their calls themselves, as Resilience4j's TimeLimiter does.
      double usualS = callee.usualS;
      if (runtime.nowS() - attemptS
          >= Math.max(HUNG_S_MIN, usualS + Math.min(usualS, FAIR_ATTEMPT_S))) {
        isCancelled = true;
        onOutcome(0, "timeout", 0, false);
      }
    }
    dropAttempt();
    record.end(status, isCancelled ? null : error, refusal);
    if (status == 0 && error == null) {
      guarded.end();
    } else {
      guarded.end(status, error, isMarked);
    }
  }

  /** Returns an ejected instance that is due for a probe, and keeps its permit; or null. */
  private Target.Instance probe(double nowS) {
    Map<String, Circuit> opened = ejection.opened();
    if (opened.isEmpty() || !ejection.rule().probeHttp.isEmpty()) {
      return null;
    }
    Pool wanted = pool(Collections.emptySet());
    List<Target.Instance> owners =
        decision.hashed == null ? wanted.instances : wanted.allowed(decision.plan, decision.hashed);
    for (Target.Instance each : owners) {
      Circuit open = opened.get(each.id);
      permit = open == null ? Circuit.NO_PERMIT : open.admitProbe(nowS, guarded.patienceS(nowS));
      if (permit != Circuit.NO_PERMIT) {
        return each;
      }
    }
    return null;
  }

  private Target.Instance start(Target.Instance instance, double nowS) {
    number++;
    sentTo = instance;
    status = 0;
    isMarked = false;
    error = null;
    attemptS = nowS;
    timeoutS = Math.min(guarded.deadlineS - nowS, decision.plan.attemptTimeoutS);
    upstream = callee.upstream(instance);
    upstream.inFlight.incrementAndGet();
    record.sentTo(upstream.address, instance.version());
    if (number == 1 && ejection.rule() != BreakerRule.DEFAULT_EJECTION) {
      callee.guard.tally(ejection.rule().id).passed.increment();
    }
    circuit = ejection.circuit(instance.id);
    // An ejected instance that serves as a last resort has no permit, so its outcome is ignored.
    permit = permit == Circuit.NO_PERMIT ? circuit.permit() : permit;
    onAttempt.accept(timeoutMs());
    return instance;
  }

  /**
   * Ends an attempt that has no outcome. It counts against the instance only if it was too slow.
   */
  private void dropAttempt() {
    if (sentTo != null) {
      double nowS = runtime.nowS();
      record.attempted(sentTo.id, 0, null, nowS - attemptS, false);
      sentTo = null;
      upstream.inFlight.decrementAndGet();
      if (permit != Circuit.NO_PERMIT && nowS - attemptS > ejection.rule().slowS) {
        circuit.record(permit, true, nowS);
      }
      circuit.abandon(permit);
    }
  }

  private long onOutcome(int code, String kind, double askedS, boolean hasBody) {
    Target.Instance instance = sentTo;
    if (instance == null) {
      return NO_RETRY;
    }
    final boolean isRepeatable = mayRepeat() && hasBody;
    sentTo = null;
    status = code;
    error = kind;
    tried.add(instance.id);
    double nowS = runtime.nowS();
    judge(askedS, nowS);
    Rules.Retry policy = decision.plan.retry;
    boolean isNamed =
        kind == null
            ? policy.on.contains(Integer.toString(code))
                || policy.on.contains(code / 100 + "xx")
                || isMarked && policy.on.contains("marked")
            : policy.on.contains(kind);
    hasFailed = kind != null || code >= 500 || isNamed;
    boolean isSafe = isRepeatable || "connect".equals(kind) || "refused".equals(kind) && hasBody;
    // Without attempt-timeout, the time-out was that of the whole call or of the application.
    boolean isOver = "timeout".equals(kind) && Double.isInfinite(decision.plan.attemptTimeoutS);
    boolean mayRetry = isNamed && isSafe && !isOver && !isSingle && number < policy.attempts;
    long pauseMs = mayRetry ? pauseMs(instance.id, askedS, nowS) : NO_RETRY;
    boolean isRetried = pauseMs != NO_RETRY && !isCancelled;
    record.attempted(instance.id, code, isCancelled ? null : kind, nowS - attemptS, isRetried);
    if (pauseMs == NO_RETRY && "connect".equals(kind)) {
      maybeFallBack(instance, nowS);
    }
    return pauseMs;
  }

  private void judge(double askedS, double nowS) {
    upstream.inFlight.decrementAndGet();
    if (status >= 500 || status == 429 || error != null && !"timeout".equals(error)) {
      upstream.distrust = Upstream.REFUSAL_MEMORY;
    }
    if (status == 503 && askedS > 0) {
      callee.rest(upstream, askedS, nowS);
    }
    if (permit != Circuit.NO_PERMIT) {
      BreakerRule rule = ejection.rule();
      boolean isFailure = rule.isFailure(status, error, isMarked);
      circuit.record(permit, isFailure || nowS - attemptS > rule.slowS, nowS);
    }
  }

  /** Treats a call that could not connect as one without instances, if all others fail too. */
  private void maybeFallBack(Target.Instance failed, double nowS) {
    // A breaker of the service or method opens by itself, so it is awaited.
    if (failed.healthy && !ejection.rule().refusal.hasSubstitute()) {
      return;
    }
    for (Target.Instance each : usual(nowS).instances) {
      if (each.healthy && !each.id.equals(failed.id) && !ejection.circuit(each.id).isFailing()) {
        return;
      }
    }
    Refusal found = guarded.withFallback(new Refusal("empty", ""));
    refusal = found.hasSubstitute() ? found : null;
  }

  private long pauseMs(String failedId, double askedS, double nowS) {
    List<Target.Instance> next = candidates(nowS).instances;
    boolean hasUntried = !next.isEmpty() && !tried.contains(next.get(0).id);
    if ("connect".equals(error) && nowS < guarded.deadlineS && hasUntried) {
      // The request has not reached the service, so a retry adds no load.
      return 0;
    }
    // A 503 speaks for one instance. Other statuses, such as 429, speak of the caller.
    double demandedS = askedS;
    if (status == 503 && askedS > 0 && next.stream().noneMatch(each -> each.id.equals(failedId))) {
      demandedS =
          next.stream()
              .mapToDouble(each -> callee.upstream(each).restsUntilS - nowS)
              .min()
              .orElse(askedS);
    }
    Rules.Retry policy = decision.plan.retry;
    double backoffS = policy.backoffS * Math.pow(2, number - 1) * (0.5 + runtime.random());
    double pauseS = Math.max(backoffS, demandedS);
    double deadlineS = guarded.deadlineS;
    boolean isTooLate =
        nowS + pauseS >= deadlineS || demandedS > RETRY_AFTER_S_MAX && Double.isInfinite(deadlineS);
    // Calls that a retry causes are not retried, so the retries of a chain do not multiply.
    return isTooLate || servedAttempt > 1 || !callee.spendRetry(policy.budget, nowS)
        ? NO_RETRY
        : (long) Math.rint(pauseS * 1000);
  }

  /**
   * Returns the instances for the next attempt, preferring those that the call has not tried. After
   * an attempt without a response, they may be outside its route or lane, if rules allow it.
   */
  private Pool candidates(double nowS) {
    Pool usual = usual(nowS);
    if (tried.isEmpty() || usual.refusal != null) {
      return usual;
    }
    Predicate<Target.Instance> isUntried = each -> !tried.contains(each.id);
    List<Target.Instance> others = Target.only(usual.instances, isUntried);
    if (others.isEmpty() && error != null) {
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
          && wanted.instances.stream().anyMatch(each -> ejected.contains(each.id))) {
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
        : target.pool(decision.lane, side, avoided, Target.zoneOf(decision.facts));
  }

  private List<Target.Instance> awake(List<Target.Instance> instances, double nowS) {
    return Target.only(instances, each -> callee.upstream(each).restsUntilS <= nowS);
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
