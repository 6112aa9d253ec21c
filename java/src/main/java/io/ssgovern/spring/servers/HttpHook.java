package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import java.util.regex.Pattern;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Where HTTP requests arrive. */
abstract class HttpHook extends ServerHook {
  private static final String ACTUATOR = "org.springframework.boot.actuate.endpoint.EndpointId";

  /** Null without Actuator. */
  private final Pattern management;

  HttpHook(
      Follower follower,
      Registrar registrar,
      SsGovernProperties settings,
      Environment environment) {
    super(follower, registrar, settings);
    follower.features.addIfFull("serves-http");
    String base =
        Binder.get(environment)
            .bind("management.endpoints.web.base-path", String.class)
            .orElse("/actuator");
    base = base.replaceAll("/$", "");
    // No segment may have a dot, by which a path could lead elsewhere.
    String paths = Pattern.quote(base.isEmpty() ? "/health" : base) + "(/[\\w-]+)*|/livez|/readyz";
    management = ClassUtils.isPresent(ACTUATOR, null) ? Pattern.compile(paths) : null;
  }

  /** Returns null if no limit applies. Overload must not fail a health check, or a scrape. */
  final GuardedCall limit(Facts.Message request, String contextPath, CallContext context) {
    if (!hasLimits()) {
      return null;
    }
    Facts.Message mapped = request.mapped(contextPath);
    return management != null && management.matcher(mapped.mappedPath()).matches()
        ? null
        : limit(mapped, context);
  }
}
