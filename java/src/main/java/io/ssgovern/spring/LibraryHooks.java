package io.ssgovern.spring;

import java.util.stream.Stream;
import org.springframework.context.annotation.ImportSelector;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.ClassUtils;

/**
 * Imports the hooks that read the lane where requests arrive, and add the balancer's headers where
 * calls leave.
 *
 * <p>No hook is a nested class, because Java 8 loads all siblings of one, and their libraries may
 * be absent.
 */
final class LibraryHooks implements ImportSelector {
  static final String FEIGN_TRANSFORMER =
      "org.springframework.cloud.openfeign.loadbalancer.LoadBalancerFeignRequestTransformer";
  private static final String SINCE_SPRING_6 = "org.springframework.aot.AotDetector";

  /** By name, because Spring 7 loads every class that an Import names, whatever its condition. */
  @Override
  public String[] selectImports(AnnotationMetadata importer) {
    String servlets =
        ClassUtils.isPresent(SINCE_SPRING_6, null) ? "ServletHook" : "JavaxServletHook";
    return Stream.of(
            servlets,
            "WebFluxHook",
            "RestClientHook",
            "WebClientHook",
            "FeignHook",
            "OldFeignHook",
            "GatewayHook")
        .map(each -> LibraryHooks.class.getPackage().getName() + "." + each)
        .toArray(String[]::new);
  }
}
