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
  private static final String SINCE_SPRING_6 = "org.springframework.aot.AotDetector";

  /** By name, because Spring 7 loads every class that an Import names, whatever its condition. */
  @Override
  public String[] selectImports(AnnotationMetadata importer) {
    Stream<String> own =
        ClassUtils.isPresent(SINCE_SPRING_6, null)
            ? Stream.of("ServletHook", "FeignHook")
            : Stream.of("JavaxServletHook", "OldFeignHook");
    return Stream.concat(
            own, Stream.of("WebFluxHook", "RestClientHook", "WebClientHook", "GatewayHook"))
        .map(each -> LibraryHooks.class.getPackage().getName() + "." + each)
        .toArray(String[]::new);
  }
}
