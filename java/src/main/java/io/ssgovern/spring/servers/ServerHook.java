package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import org.springframework.core.Ordered;

/** Where requests arrive: reads their lane, and applies this service's limits. */
public abstract class ServerHook {
  /** Ahead of security and of the application's filters, which may make calls. */
  public static final int EARLY = Ordered.HIGHEST_PRECEDENCE + 10;

  private final Follower follower;
  private final Registrar registrar;
  private final boolean trustsLane;

  /** Spring calls this through each server's hook. */
  protected ServerHook(Follower follower, Registrar registrar, SsGovernProperties settings) {
    this.registrar = registrar;
    this.follower = follower;
    this.trustsLane = settings.trustLane();
  }

  protected final CallContext admit(Facts.Message request) {
    TracingAgent.nameInstance(registrar.registeredId);
    return follower.own.now().admit(follower.caller, request, trustsLane, Target.RANDOM);
  }

  protected final boolean hasLimits() {
    return follower.own.callee().guard.hasLimits();
  }

  /** Starts a request's way through the limits. The hook must end it. */
  protected final GuardedCall limit(Facts.Message request, CallContext context) {
    return follower.own.callee().guard.begin(CallContext.factsOf(request, context.lane));
  }
}
