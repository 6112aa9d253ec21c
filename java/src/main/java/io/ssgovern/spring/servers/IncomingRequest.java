package io.ssgovern.spring.servers;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.records.ServedCall;
import io.ssgovern.spring.rules.Refusal;
import java.util.function.BooleanSupplier;
import java.util.function.UnaryOperator;

/** One incoming request, with its lane, its way through the limits, and its record. */
public final class IncomingRequest {
  /** The attribute by which a servlet request or an exchange holds it. */
  static final String ATTRIBUTE = IncomingRequest.class.getName();

  public final CallContext context;

  /** Null if no limit applies. */
  public final GuardedCall guarded;

  /** Turns the route that Spring has matched, or null, into the one that is counted. */
  UnaryOperator<String> routes = UnaryOperator.identity();

  private final ServedCall record;
  private volatile Throwable thrown;
  private volatile boolean hasClientLeft;
  private FailurePolicy policy;
  private BooleanSupplier isCommitted;
  private Runnable onMark;

  IncomingRequest(CallContext context, GuardedCall guarded, ServedCall record) {
    this.context = context;
    this.guarded = guarded;
    this.record = record;
  }

  /** Returns why a limit has rejected the request, or null. */
  public Refusal refusal() {
    return guarded == null ? null : guarded.refusal();
  }

  /** Marks the request's failures from now on. {@code setHeader} shows one to the caller. */
  void markBy(FailurePolicy failures, BooleanSupplier isCommitted, Runnable setHeader) {
    this.isCommitted = isCommitted;
    policy = failures;
    onMark = setHeader;
  }

  /** Notes what the handler has thrown, even if it gets an answer. Null stands for nothing. */
  public void raised(Throwable failure) {
    // An exception handler that answers a client which has left causes further exceptions.
    if (failure != null && !hasClientLeft) {
      hasClientLeft = FailureOrigins.hasClientLeft(failure);
      thrown = failure;
      record.raised(failure);
      if (policy != null && policy.isFailure(failure, isCommitted.getAsBoolean())) {
        mark();
      }
    }
  }

  /** Returns the status to count after an exception that got no answer; 0 if the client left. */
  int statusAfterException(boolean isCommitted, int status) {
    return !hasClientLeft ? 500 : isCommitted ? status : 0;
  }

  /** Notes what the handler has returned. */
  void returned(Object result) {
    // Exception handlers often give a business exception the same code as a fault.
    if (thrown == null && policy != null && policy.isFailingResult(result)) {
      mark();
    }
  }

  private void mark() {
    record.setMarked(true);
    onMark.run();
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
