package io.ssgovern.spring.servers;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.records.ServedCall;
import io.ssgovern.spring.rules.Refusal;
import java.util.function.UnaryOperator;

/** One incoming request, with its lane, its way through the limits, and its record. */
public final class IncomingRequest {
  public final CallContext context;

  /** Null if no limit applies. */
  public final GuardedCall guarded;

  /** Turns the route that Spring has matched, or null, into the one that is counted. */
  UnaryOperator<String> routes = UnaryOperator.identity();

  private final ServedCall record;
  private volatile Throwable thrown;

  IncomingRequest(CallContext context, GuardedCall guarded, ServedCall record) {
    this.context = context;
    this.guarded = guarded;
    this.record = record;
  }

  /** Returns why a limit has rejected the request, or null. */
  public Refusal refusal() {
    return guarded == null ? null : guarded.refusal();
  }

  /** Notes what the handler has thrown. Null stands for nothing. */
  public void raised(Throwable failure) {
    if (failure != null) {
      thrown = failure;
      record.raised(failure);
    }
  }

  /** Frees the request's place in the limits. */
  public void release() {
    if (guarded != null) {
      guarded.end();
    }
  }

  /**
   * Counts the request. Later calls do nothing.
   *
   * @param status 0 if the caller has left before the response began
   * @param route the template of the handler's path, or null
   */
  public void count(int status, String route) {
    record.end(status, routes.apply(route), refusal(), thrown);
  }
}
