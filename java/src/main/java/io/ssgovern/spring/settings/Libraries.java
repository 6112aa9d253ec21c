package io.ssgovern.spring.settings;

import org.springframework.util.ClassUtils;

/** Detects the optional libraries of the application. */
public final class Libraries {
  public static final String REACTIVE_GATEWAY =
      "org.springframework.cloud.gateway.filter.GlobalFilter";
  public static final String SENTINEL = "com.alibaba.csp.sentinel.SphU";
  public static final String DUBBO_3 = "org.apache.dubbo.common.deploy.ApplicationDeployer";

  /** The gateway's bean that builds a route for every service. */
  public static final String LOCATOR = "discoveryClientRouteDefinitionLocator";

  private Libraries() {}

  /** Whether the application has either server of Spring Cloud Gateway. */
  public static boolean isGateway() {
    return ClassUtils.isPresent(REACTIVE_GATEWAY, null)
        || ClassUtils.isPresent(
            "org.springframework.cloud.gateway.server.mvc.filter.HttpHeadersFilter", null);
  }
}
