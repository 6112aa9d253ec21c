package io.ssgovern.spring;

import io.ssgovern.spring.settings.Libraries;
import io.ssgovern.spring.settings.Settings;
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
      Collections.addAll(
          hooks, "servers.ServletHook", "clients.FeignHook", "gateways.MvcGatewayHook");
    } else {
      Collections.addAll(hooks, "servers.JavaxServletHook", "OldFeignHook");
    }
    Collections.addAll(
        hooks,
        "servers.WebFluxHook",
        "clients.RestClientHook",
        "clients.WebClientHook",
        "gateways.GatewayHook");
    if (ClassUtils.isPresent(Libraries.DUBBO_3, null)) {
      hooks.add("dubbo.DubboHook");
    }
    if (!Binder.get(environment).bind("ssgovern.trust-lane", Boolean.class).orElse(true)) {
      Collections.addAll(
          hooks,
          isJakarta ? "servers.ServletClaims" : "servers.JavaxServletClaims",
          "servers.WebFluxClaims");
    }
    if (Settings.isOn(environment, Settings.TIMEOUTS_AND_RETRIES)) {
      Collections.addAll(
          hooks,
          "FeignAttempts",
          "clients.RestClientAttempts",
          "clients.WebClientAttempts",
          "gateways.GatewayAttempts");
    }
    if (Settings.isFull(environment)) {
      Collections.addAll(
          hooks, "gateways.GatewayAnswers", "reporting.Reporter", "clients.FeignOutside");
      if (isJakarta && ClassUtils.isPresent("org.springframework.http.HttpRequest", null)) {
        hooks.add("clients.ObservedOutside");
      }
      if (isJakarta) {
        hooks.add("gateways.MvcGatewayCalls");
      } else {
        Collections.addAll(hooks, "clients.RestTemplateOutside", "clients.WebClientOutside");
      }
      if (ClassUtils.isPresent(Libraries.SENTINEL, null)) {
        hooks.add("sentinel.SentinelHandover");
      }
    }
    return hooks.stream()
        .map(each -> LibraryHooks.class.getPackage().getName() + "." + each)
        .toArray(String[]::new);
  }
}
