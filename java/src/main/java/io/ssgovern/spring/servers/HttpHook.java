package io.ssgovern.spring.servers;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.settings.Libraries;
import java.util.function.BiConsumer;
import java.util.regex.Pattern;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Where HTTP requests arrive. */
abstract class HttpHook extends ServerHook {
  private static final String ACTUATOR = "org.springframework.boot.actuate.endpoint.EndpointId";

  /** The request's attribute with the pattern of its handler, in Spring MVC. */
  static final String SERVLET_PATTERN =
      "org.springframework.web.servlet.HandlerMapping.bestMatchingPattern";

  /** The exceptions by which servers report that the caller has closed its connection. */
  private static final Pattern LEFT =
      Pattern.compile(
          "[\\w.]*(ClientAbort|AsyncRequestNotUsable|Eof|Aborted|ClosedChannel)Exception"
              + "|java[.]io[.]IOException: (Broken pipe|Connection reset by peer)");

  /** Null without Actuator. */
  private final Pattern management;

  private final KnownRoutes known = new KnownRoutes();
  private final String service;
  final RefusalHandlers handlers;
  private final FailurePolicy failures;
  private final boolean isGateway = Libraries.isGateway();

  HttpHook(
      Follower follower,
      Registrar registrar,
      Environment environment,
      RefusalHandlers handlers,
      FailurePolicy failures) {
    super(follower, registrar);
    this.handlers = handlers;
    service = follower.caller.name;
    this.failures = failures;
    follower.recorder.outbox.marking = failures.digest;
    follower.features.add("serves-http");
    String base =
        Binder.get(environment)
            .bind("management.endpoints.web.base-path", String.class)
            .orElse("/actuator");
    base = base.replaceAll("/$", "");
    // No segment may be `.` or `..`, by which a path could lead elsewhere.
    String paths =
        Pattern.quote(base.isEmpty() ? "/health" : base) + "(/[\\w-][\\w.-]*)*|/livez|/readyz";
    management = ClassUtils.isPresent(ACTUATOR, null) ? Pattern.compile(paths) : null;
  }

  /** Starts a request, which the hook must release and count. No limit applies to a free one. */
  final IncomingRequest arrive(Facts.Message request, String contextPath, boolean isFree) {
    Facts.Message mapped = request.mapped(contextPath);
    boolean isBuiltIn = management != null && management.matcher(mapped.mappedPath()).matches();
    IncomingRequest incoming = arrive(request, isFree ? null : mapped, isBuiltIn);
    incoming.routes =
        route -> incoming.refusal() == null ? known.add(route) : known.find(request.path);
    return incoming;
  }

  /** Returns null unless the application's exception handlers answer a refusal. */
  final CallRefusedException exceptionFor(Refusal refusal) {
    return handlers.exceptionFor(refusal, service);
  }

  /** Lets a request mark its failures. A gateway counts its own, but shows them to no user. */
  final void markFailures(IncomingRequest incoming, BiConsumer<String, String> setHeader) {
    incoming.markBy(failures, isGateway ? () -> {} : () -> setHeader.accept(Attempts.MARK, "1"));
  }

  /** Returns the route of a request for which Spring has matched a pattern; otherwise null. */
  static String routeOf(String contextPath, Object pattern) {
    // Static files and many gateways match every path.
    return pattern == null || "/**".equals(pattern.toString()) ? null : contextPath + pattern;
  }

  /** Returns the status of a request whose handler has thrown; 0 if its caller has left. */
  static int statusAfter(Throwable thrown, boolean isCommitted, int status) {
    return !hasLeft(thrown) ? 500 : isCommitted ? status : 0;
  }

  static boolean hasLeft(Throwable thrown) {
    return thrown != null && LEFT.matcher(thrown.toString()).lookingAt();
  }
}
