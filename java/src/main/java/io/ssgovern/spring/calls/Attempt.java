package io.ssgovern.spring.calls;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.rules.BreakerRule;

/**
 * One attempt of a call, and its effect on its instance's load, trust and circuit. The lock of its
 * {@link Attempts} guards it.
 *
 * <p>Invariant: while it is open, it counts as load, and may hold a permit of the circuit.
 */
final class Attempt {
  /** Counts from 1. */
  final int number;

  final Target.Instance instance;
  final Upstream upstream;
  final double startS;
  final double timeoutS;

  boolean isOpen = true;

  /** 0 without a response. */
  int status;

  /** Why it had no response, or null. */
  String error;

  /** The header by which the callee has marked the response as failed, or null. */
  String mark;

  /** The pause that the response has asked for, or 0. */
  double retryAfterS;

  private final Callee callee;
  private final Circuit circuit;
  private final long permit;

  Attempt(
      int number,
      InstanceChooser.Choice choice,
      Callee callee,
      BreakerGroup ejection,
      double startS,
      double timeoutS) {
    this.number = number;
    this.callee = callee;
    this.startS = startS;
    this.timeoutS = timeoutS;
    instance = choice.instance;
    upstream = callee.upstream(instance);
    upstream.inFlight.incrementAndGet();
    circuit = ejection.circuit(instance.id);
    // An ejected instance that serves as a last resort has no permit, so its outcome is ignored.
    permit = choice.probePermit == Circuit.NO_PERMIT ? circuit.permit() : choice.probePermit;
  }

  /** Closes the attempt with a status, or with an error if it had no response. */
  void close(int status, String error, double nowS) {
    this.status = status;
    this.error = error;
    isOpen = false;
    upstream.inFlight.decrementAndGet();
    // A late success does not end an ejection, so it must not hide the cause either.
    if (error != null || status >= 500) {
      upstream.hasTimedOut = "timeout".equals(error);
    }
    if (status >= 500 || status == 429 || error != null && !"timeout".equals(error)) {
      upstream.distrust = Upstream.REFUSAL_MEMORY;
    } else if (error == null) {
      callee.usualS += (nowS - startS - callee.usualS) / 8;
      upstream.distrust = Math.max(0, upstream.distrust - 1);
    }
    if (status == 503 && retryAfterS > 0) {
      callee.rest(upstream, retryAfterS, nowS);
    }
    if (permit != Circuit.NO_PERMIT) {
      BreakerRule rule = circuit.group.rule();
      circuit.record(permit, rule.isFailure(status, error, mark) || isSlow(nowS), nowS);
    }
  }

  /** Closes the attempt without an outcome. It counts against the instance only if it was slow. */
  void drop(double nowS) {
    isOpen = false;
    upstream.inFlight.decrementAndGet();
    if (permit != Circuit.NO_PERMIT && isSlow(nowS)) {
      circuit.record(permit, true, nowS);
    }
    circuit.abandon(permit);
  }

  private boolean isSlow(double nowS) {
    return nowS - startS > circuit.group.rule().slowS;
  }
}
