package io.ssgovern.spring.servers;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.records.ServedCall;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.tracing.TracingAgent;
import org.springframework.core.Ordered;

/** Where requests arrive: reads their lane and trace, and applies this service's limits. */
public abstract class ServerHook {
  /** Ahead of security and of the application's filters, which may make calls. */
  public static final int EARLY = Ordered.HIGHEST_PRECEDENCE + 10;

  private final Follower follower;
  private final Registrar registrar;

  /** Spring calls this through each server's hook. */
  protected ServerHook(Follower follower, Registrar registrar) {
    this.registrar = registrar;
    this.follower = follower;
  }

  /**
   * Starts a request, which the hook must release and count.
   *
   * @param named the same request, with the names by which limits also know it; null if no limit
   *     may apply
   * @param isBuiltIn whether it is a health check or a scrape, which no overload may fail and which
   *     is not counted
   */
  protected final IncomingRequest arrive(
      Facts.Message request, Facts.Message named, boolean isBuiltIn) {
    TracingAgent.markRequest(registrar.registeredId, follower.recorder.isOn());
    CallContext context = follower.own.now().admit(follower.caller, request, Target.RANDOM);
    if (isBuiltIn) {
      return new IncomingRequest(context, null, ServedCall.NONE);
    }
    ServedCall record = follower.recorder.serve(request, context.lane, context.attempt);
    Guard guard = follower.own.callee().guard;
    return new IncomingRequest(
        context.under(record.span()),
        named != null && guard.hasLimits()
            ? guard.begin(CallContext.factsOf(named, context.lane))
            : null,
        record);
  }
}
