package io.ssgovern.spring;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.ImportSelector;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.ClassUtils;

/**
 * Imports the hooks that read the lane where requests arrive, and that add the balancer's headers,
 * time-outs and retries where calls leave.
 *
 * <p>No hook is a nested class, because Java 8 loads all siblings of one, and their libraries may
 * be absent.
 */
final class LibraryHooks implements ImportSelector {
  static final String DUBBO_3 = "org.apache.dubbo.common.deploy.ApplicationDeployer";

  private static final String SINCE_SPRING_6 = "org.springframework.aot.AotDetector";

  private final Environment environment;

  LibraryHooks(Environment environment) {
    this.environment = environment;
  }

  /** By name, because Spring 7 loads every class that an Import names, whatever its condition. */
  @Override
  public String[] selectImports(AnnotationMetadata importer) {
    List<String> hooks = new ArrayList<>();
    boolean isJakarta = ClassUtils.isPresent(SINCE_SPRING_6, null);
    if (isJakarta) {
      Collections.addAll(hooks, "ServletHook", "FeignHook", "MvcGatewayHook");
    } else {
      Collections.addAll(hooks, "JavaxServletHook", "OldFeignHook");
    }
    Collections.addAll(hooks, "WebFluxHook", "RestClientHook", "WebClientHook", "GatewayHook");
    if (ClassUtils.isPresent(DUBBO_3, null)) {
      hooks.add("DubboHook");
    }
    if (!Binder.get(environment).bind("ssgovern.trust-lane", Boolean.class).orElse(true)) {
      Collections.addAll(
          hooks, isJakarta ? "ServletClaims" : "JavaxServletClaims", "WebFluxClaims");
    }
    if (SpringRetries.areReplaced(environment)) {
      Collections.addAll(
          hooks, "FeignAttempts", "RestClientAttempts", "WebClientAttempts", "GatewayAttempts");
    }
    return hooks.stream()
        .map(each -> LibraryHooks.class.getPackage().getName() + "." + each)
        .toArray(String[]::new);
  }
}
