package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.runtime.CallRuntime;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.function.LongConsumer;
import java.util.function.UnaryOperator;

/**
 * One HTTP call: its way through the callee's guard, and the sequence of its attempts. {@link
 * InstanceChooser} finds their instances, and {@link Retries} decides whether another follows.
 * Together they mirror the SDK's {@code sdk/calls/call.py}.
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

  /** Added before rounding down, so that 800 ms do not become 799. */
  private static final double ROUNDING_MS = 0.01;

  /** A cancelled attempt has timed out if it took this long, and clearly longer than usual. */
  private static final double HUNG_S_MIN = 0.05;

  private static final double FAIR_ATTEMPT_S = 0.25;

  public final String service;

  /** The name of the client if it cannot end an attempt early; otherwise null. */
  public final String clientWithoutTimeouts;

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
  private Target.Decision decision;
  private InstanceChooser chooser;
  private Retries retries;
  private Refusal refusal;

  /** The latest attempt, or null before the first. */
  private Attempt attempt;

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
    runtime = callee.guard.runtime;
    double limitS = isSingle ? Double.POSITIVE_INFINITY : decision.plan.timeoutS;
    guarded = new GuardedCall(callee.guard, decision.facts, route, limitS, userIp != null);
    ejection = guarded.ejection();
    chooser = new InstanceChooser(decision, callee, ejection);
    retries = new Retries(decision, callee, chooser, servedAttempt);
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
    refusal = decision.side == null ? decision.refusal : guarded.refusal();
    if (refusal != null || isEnded) {
      refusal = refusal == null ? new Refusal("deadline", "") : refusal;
      return null;
    }
    double nowS = runtime.nowS();
    callee.list(now);
    chooser.update(now);
    if (attempt == null) {
      callee.retries.count(nowS);
      InstanceChooser.Choice probed = chooser.probe(guarded, nowS);
      if (probed != null) {
        return start(probed, nowS);
      }
    }
    Pool pool = chooser.candidates(nowS);
    if (attempt != null && nowS >= guarded.deadlineS) {
      refusal = new Refusal("deadline", "");
    } else if (pool.refusal != null) {
      refusal =
          "breaker".equals(pool.refusal.kind) ? pool.refusal : guarded.withFallback(pool.refusal);
    } else {
      Target.Instance picked = pool.pick(decision.plan, decision.hashed, callee, nowS);
      return start(new InstanceChooser.Choice(picked, Circuit.NO_PERMIT), nowS);
    }
    if (attempt == null) {
      guarded.refuse(refusal);
    }
    return null;
  }

  /** Returns the time that the present attempt may take; 0 if it has no limit. */
  public synchronized long timeoutMs() {
    boolean hasNone = !isSending() || isSingle || Double.isInfinite(attempt.timeoutS);
    return hasNone ? 0 : Math.max(1, (long) (attempt.timeoutS * 1000 + ROUNDING_MS));
  }

  /** Returns the headers of the present attempt. */
  public synchronized Map<String, String> headers() {
    Map<String, String> headers = new LinkedHashMap<>(decision.headers);
    record.writeHeaders(headers::put);
    if (timeoutMs() > 0 && clientWithoutTimeouts == null) {
      headers.put("ssg-timeout", Long.toString(timeoutMs()));
    }
    int number = Math.max(attempt.number, retries.servedAttempt);
    if (number > 1) {
      headers.put("ssg-attempt", Integer.toString(number));
    }
    return headers;
  }

  /** Whether the present attempt may be repeated after it was sent, for which it needs its body. */
  public synchronized boolean mayRepeat() {
    return isSending() && retries.mayRepeat(attempt);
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
    if (!isSending()) {
      return NO_RETRY;
    }
    attempt.mark = headers.apply(MARK);
    attempt.retryAfterS = Retries.retryAfterS(headers.apply("retry-after"));
    record.setMarked(attempt.mark != null);
    return onOutcome(code, null, hasBody);
  }

  /**
   * Reports an attempt without a response, as connect, refused, reset or timeout. Null stands for a
   * fault of the caller. Returns the same as {@link #answered}, and may set a refusal.
   */
  public synchronized long failed(String kind, boolean hasBody) {
    if (kind == null) {
      maybeDropAttempt();
    }
    return isSending() ? onOutcome(0, kind, hasBody) : NO_RETRY;
  }

  /** Ends the call. An attempt without an outcome counts as cancelled. Later calls do nothing. */
  public synchronized void end() {
    isEnded = true;
    if (guarded == null) {
      return;
    } else if (isSending()) {
      // Callers bound their calls themselves, as Resilience4j's TimeLimiter does.
      double usualS = callee.usualS;
      if (runtime.nowS() - attempt.startS
          >= Math.max(HUNG_S_MIN, usualS + Math.min(usualS, FAIR_ATTEMPT_S))) {
        isCancelled = true;
        onOutcome(0, "timeout", false);
      }
    }
    maybeDropAttempt();
    if (attempt == null || attempt.status == 0 && attempt.error == null) {
      record.end(0, null, refusal);
      guarded.end();
    } else {
      record.end(attempt.status, isCancelled ? null : attempt.error, refusal);
      guarded.end(attempt.status, attempt.error, attempt.mark);
    }
  }

  private boolean isSending() {
    return attempt != null && attempt.isOpen;
  }

  private Target.Instance start(InstanceChooser.Choice choice, double nowS) {
    int number = attempt == null ? 1 : attempt.number + 1;
    double timeoutS = Math.min(guarded.deadlineS - nowS, decision.plan.attemptTimeoutS);
    attempt = new Attempt(number, choice, callee, ejection, nowS, timeoutS);
    record.sentTo(attempt.upstream.address, choice.instance.version());
    if (number == 1 && ejection.rule() != BreakerRule.DEFAULT_EJECTION) {
      callee.guard.tally(ejection.rule().id).passed.increment();
    }
    onAttempt.accept(timeoutMs());
    return choice.instance;
  }

  private void maybeDropAttempt() {
    if (isSending()) {
      double nowS = runtime.nowS();
      record.attempted(attempt.instance.id, 0, null, nowS - attempt.startS, false);
      attempt.drop(nowS);
    }
  }

  private long onOutcome(int code, String kind, boolean hasBody) {
    double nowS = runtime.nowS();
    attempt.close(code, kind, nowS);
    chooser.onOutcome(attempt);
    hasFailed = kind != null || code >= 500 || retries.covers(attempt);
    boolean mayRetry = !isSingle && retries.allows(attempt, hasBody);
    long pauseMs = mayRetry ? retries.pauseMs(attempt, guarded.deadlineS, nowS) : NO_RETRY;
    boolean isRetried = pauseMs != NO_RETRY && !isCancelled;
    double tookS = nowS - attempt.startS;
    record.attempted(attempt.instance.id, code, isCancelled ? null : kind, tookS, isRetried);
    if (pauseMs == NO_RETRY
        && "connect".equals(kind)
        && chooser.isExhausted(attempt.instance, nowS)) {
      // The call gets the same fallback as one to a service without instances.
      Refusal empty = guarded.withFallback(new Refusal("empty", ""));
      refusal = empty.hasSubstitute() ? empty : null;
    }
    return pauseMs;
  }
}
