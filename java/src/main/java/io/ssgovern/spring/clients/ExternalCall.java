package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.runtime.RealRuntime;
import java.net.URI;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;

/** A call that counts under its host, unless it turns out to be one that the balancer counts. */
public final class ExternalCall {
  private final Follower follower;
  private final CallContext context;
  private final double startedS = RealRuntime.INSTANCE.nowS();
  private final AtomicBoolean isEnded = new AtomicBoolean();

  public ExternalCall(Follower follower, CallContext context) {
    this.follower = follower;
    this.context = context;
  }

  /** Counts the call once. With neither a status nor a failure, its caller has cancelled it. */
  public void end(String method, String url, int status, Throwable failure) {
    if (isEnded.getAndSet(true)) {
      return;
    }
    URI origin;
    try {
      // Clients accept paths that are no valid URI.
      int pathAt = url.indexOf('/', url.indexOf("//") + 2);
      origin = URI.create(pathAt < 0 ? url : url.substring(0, pathAt));
    } catch (IllegalArgumentException e) {
      LogFactory.getLog(ExternalCall.class).debug("not counting a call without a valid host");
      return;
    }
    if (origin.getHost() != null && !follower.hasCalled(origin.getHost())) {
      boolean isUnanswered = status == 0 && failure != null;
      follower
          .recorder
          .sendOutside(context.span, origin, method, context.lane, startedS)
          .end(
              status,
              isUnanswered ? Objects.toString(Failures.kindOf(failure), "reset") : null,
              null);
    }
  }
}
