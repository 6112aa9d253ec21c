package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.limits.Ticket;
import io.ssgovern.spring.records.Routes;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.LimitRule;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import java.util.Arrays;
import java.util.List;

/**
 * One call or incoming request on its way through a guard: switch, limits, breakers, fault.
 *
 * <p>While {@link #ticket} is set, the hook waits and then calls {@link #resume}. If {@link
 * #refusal} is set, it stops. In every case it must call one of the methods {@code end}.
 *
 * <p>No I/O. Safe for any thread. Invariant: what a call has taken from limits and breakers is
 * returned exactly once, whether it is refused, is cancelled while it waits, or ends.
 */
public final class GuardedCall {
  /** How long a breaker waits for the outcome of a probe that has no time-out. */
  private static final double PROBE_PATIENCE_S = 30;

  private static final List<String> COUNTED_KINDS = Arrays.asList("switch", "limit", "breaker");

  final double deadlineS;
  private final Guard guard;
  private final Guard.Plan plan;
  private final Facts facts;
  private final String route;
  private final boolean isOfGateway;

  /** For each limit, the key under which it has admitted the call, or null. */
  private final String[] taken;

  private SentCall record = SentCall.NONE;
  private int nextLimit;
  private String awaitedKey;
  private Rules.Fault stalled;
  private Ticket ticket;
  private Refusal refusal;
  private double admittedS;
  private Circuit ofService;
  private long servicePermit;
  private Circuit ofMethod;
  private long methodPermit;
  private String mark;
  private boolean isEnded;

  /** {@code route} is the path's template, or empty if the client does not know it. */
  GuardedCall(Guard guard, Facts facts, String route, double timeoutS, boolean isOfGateway) {
    this.guard = guard;
    this.route = route;
    this.isOfGateway = isOfGateway;
    plan = guard.plan;
    this.facts = plan.keyNames.isEmpty() ? facts : guard.keys.addTo(facts, plan.keyNames);
    taken = new String[plan.limits.size()];
    admittedS = guard.runtime.nowS();
    deadlineS = admittedS + timeoutS;
    Rules.Switch thrown = Rules.first(plan.switches, switchRule -> switchRule.match, facts, null);
    if (thrown == null) {
      proceed(admittedS);
    } else {
      refusal = thrown.refusal;
    }
  }

  /** Ends a record with this call, which is not made in {@link Attempts}. */
  public synchronized GuardedCall recordedIn(SentCall sent) {
    record = sent;
    return this;
  }

  /** Returns what the call waits for, or null. Only the thread that drives the call may ask. */
  public Ticket ticket() {
    return ticket;
  }

  /** Returns why the call must not go on, or null. Only the thread that drives it may ask. */
  public Refusal refusal() {
    return refusal;
  }

  /** Returns how long to wait at most for the ticket to be settled. */
  public synchronized double waitS() {
    return ticket == null
        ? 0
        : Math.max(0, Math.min(ticket.waitS, deadlineS - guard.runtime.nowS()));
  }

  /** Goes on after a wait. Afterwards there may be another ticket. */
  public synchronized void resume() {
    if (ticket != null) {
      afterWait(endWait());
    }
  }

  /** Goes on at once, in a thread that must not wait. A limit then rejects instead of delaying. */
  public synchronized void skipWaits() {
    while (ticket != null) {
      boolean needsDelay = ticket.isDelay && stalled == null;
      // A delayed call has its token by now, and a rejection gives it back.
      afterWait(endWait() && !needsDelay);
    }
  }

  /**
   * Ends a call that has an outcome. Later calls of any {@code end} do nothing.
   *
   * @param status as in HTTP; a method that throws has 500
   * @param error connect, timeout or reset if there was no response, and otherwise null
   */
  public synchronized void end(int status, String error) {
    if (!isEnded) {
      double nowS = guard.runtime.nowS();
      if (refusal == null && ticket == null) {
        settle(status, error, nowS);
      }
      record.end(status, error, refusal);
      finish(nowS);
    }
  }

  /** Ends a call that was refused or cancelled. It has failed only if it was already too slow. */
  public synchronized void end() {
    if (!isEnded) {
      double nowS = guard.runtime.nowS();
      if (refusal == null && ticket == null) {
        settle(0, "cancelled", nowS);
      }
      record.end(0, null, refusal);
      finish(nowS);
    }
  }

  /** Ends a call whose callee may have marked its response as failed. The mark may be null. */
  synchronized void end(int status, String error, String mark) {
    this.mark = mark;
    end(status, error);
  }

  /** Returns the breaker that may eject the instances of this call. */
  BreakerGroup ejection() {
    return first(plan.ofInstances);
  }

  /** Gives a call that has found no instance the fallback or answer of its first such breaker. */
  Refusal withFallback(Refusal plain) {
    for (List<BreakerGroup> level :
        Arrays.asList(plan.ofService, plan.ofMethods, plan.ofInstances)) {
      BreakerGroup group = first(level);
      Refusal own = group == null ? null : group.rule().refusal;
      if (own != null && own.hasSubstitute()) {
        return new Refusal(plain.kind, plain.rule, own.answer, own.fallback);
      }
    }
    return plain;
  }

  /** Refuses a call of which no attempt has been made. */
  synchronized void refuse(Refusal reason) {
    refusal = reason;
    refund();
  }

  /** A breaker waits longer than the call may take, so that it counts a probe that times out. */
  double patienceS(double nowS) {
    return Double.isInfinite(deadlineS) ? PROBE_PATIENCE_S : deadlineS - nowS + 1;
  }

  private void afterWait(boolean isGranted) {
    double nowS = guard.runtime.nowS();
    if (isGranted) {
      if (stalled == null) {
        guard.tally(plan.limits.get(nextLimit - 1).rule.id).passed.increment();
      }
      proceed(nowS);
    } else {
      reject(plan.limits.get(nextLimit - 1), 0, nowS);
    }
  }

  private void proceed(double nowS) {
    if (nowS >= deadlineS) {
      if (stalled != null) {
        settle(0, "timeout", nowS);
      }
      refuse(new Refusal("deadline", ""));
    } else if (stalled != null) {
      answerWith(stalled, nowS);
    } else if (passLimits(nowS) && passBreakers(nowS)) {
      Rules.Route matched = Rules.first(plan.routes, route -> route.match, facts, null);
      if (matched != null
          && matched.fault != null
          && guard.runtime.random() < matched.fault.share) {
        inject(matched.fault, nowS);
      }
    }
  }

  private boolean passLimits(double nowS) {
    while (nextLimit < taken.length) {
      Guard.Limit limit = plan.limits.get(nextLimit++);
      LimitRule rule = limit.rule;
      if (!rule.match.test(facts)
          || !isOfGateway && "gateway".equals(rule.at)
          || !guard.hasKeysOf(rule)) {
        continue;
      }
      String key = rule.keyOf(facts);
      Ticket decision = limit.limiter.take(key, nowS);
      if (decision == null) {
        taken[nextLimit - 1] = key;
        guard.tally(rule.id).passed.increment();
        continue;
      } else if (decision.isRejection) {
        reject(limit, decision.waitS, nowS);
      } else {
        ticket = decision;
        awaitedKey = key;
      }
      return false;
    }
    admittedS = nowS;
    return true;
  }

  private void reject(Guard.Limit limit, double retryAfterS, double nowS) {
    LimitRule rule = limit.rule;
    limit.rejected.increment();
    if (limit.isLogDue(nowS)) {
      guard.runtime.warn(
          guard.name + ": limit " + rule.id + " rejects calls, " + limit.rejected + " so far");
    }
    Answer answer = rule.answer;
    if (retryAfterS > 0 && !Double.isInfinite(retryAfterS)) {
      answer = answer.with("retry-after", Long.toString((long) Math.ceil(retryAfterS)));
    }
    refuse(new Refusal("limit", rule.id, answer, ""));
  }

  private boolean passBreakers(double nowS) {
    BreakerGroup group = first(plan.ofService);
    if (group != null) {
      ofService = group.circuit("");
      servicePermit = permitOf(ofService, nowS);
    }
    group = refusal == null ? first(plan.ofMethods) : null;
    if (group != null) {
      ofMethod = group.circuit(methodOf(group.rule()));
      methodPermit = permitOf(ofMethod, nowS);
    }
    return refusal == null;
  }

  private BreakerGroup first(List<BreakerGroup> groups) {
    return Rules.first(groups, group -> group.rule().match, facts, null);
  }

  /** Refuses the call if the circuit gives it no permit. */
  private long permitOf(Circuit circuit, double nowS) {
    long permit = circuit.permit();
    BreakerRule rule = circuit.group.rule();
    if (permit == Circuit.NO_PERMIT && (rule.probeHttp.isEmpty() || !guard.hasInstances)) {
      permit = circuit.admitProbe(nowS, patienceS(nowS));
    }
    if (permit == Circuit.NO_PERMIT) {
      refuse(rule.refusal);
    } else {
      guard.tally(rule.id).passed.increment();
    }
    return permit;
  }

  /**
   * A guessed route keeps names such as /users/ann apart, so the rule's own pattern comes first.
   */
  private String methodOf(BreakerRule rule) {
    String name = Facts.present(facts.message.rpc());
    name = name == null ? rule.patternOf.apply(facts) : name;
    name = name == null ? Facts.present(route) : name;
    name = name == null ? Routes.guess(facts.message.path) : name;
    return facts.message.method + " " + name;
  }

  private void inject(Rules.Fault fault, double nowS) {
    if (fault.delayS > 0) {
      stalled = fault;
      ticket = Ticket.delay(fault.delayS);
    } else {
      answerWith(fault, nowS);
    }
  }

  /** A fault counts as the service's own answer, so that users can test their breakers with it. */
  private void answerWith(Rules.Fault fault, double nowS) {
    if (fault.refusal != null) {
      settle(fault.refusal.answer.status, null, nowS);
      refusal = fault.refusal;
    }
  }

  private void settle(int status, String error, double nowS) {
    settle(ofService, servicePermit, status, error, nowS);
    settle(ofMethod, methodPermit, status, error, nowS);
    ofService = null;
    ofMethod = null;
  }

  private void settle(Circuit circuit, long permit, int status, String error, double nowS) {
    if (circuit == null) {
      return;
    }
    BreakerRule rule = circuit.group.rule();
    boolean isSlow = nowS - admittedS > rule.slowS;
    if (!isSlow && "cancelled".equals(error)) {
      circuit.abandon(permit);
    } else {
      circuit.record(permit, isSlow || rule.isFailure(status, error, mark), nowS);
    }
  }

  private boolean endWait() {
    Ticket over = ticket;
    ticket = null;
    if (stalled != null) {
      return true;
    }
    boolean isGranted = plan.limits.get(nextLimit - 1).limiter.endWait(awaitedKey, over);
    taken[nextLimit - 1] = isGranted ? awaitedKey : null;
    return isGranted;
  }

  private void refund() {
    if (ticket != null) {
      endWait();
    }
    for (int index = taken.length - 1; index >= 0; index--) {
      if (taken[index] != null) {
        plan.limits.get(index).limiter.refund(taken[index]);
        taken[index] = null;
      }
    }
  }

  private void finish(double nowS) {
    isEnded = true;
    if (ticket != null) {
      refuse(new Refusal("deadline", ""));
    } else if (refusal != null && COUNTED_KINDS.contains(refusal.kind)) {
      guard.tally(refusal.rule).refused.increment();
    }
    if (ofService != null) {
      ofService.abandon(servicePermit);
    }
    if (ofMethod != null) {
      ofMethod.abandon(methodPermit);
    }
    for (int index = 0; index < taken.length; index++) {
      if (taken[index] != null) {
        plan.limits.get(index).limiter.release(taken[index], nowS, nowS - admittedS);
        taken[index] = null;
      }
    }
  }
}
