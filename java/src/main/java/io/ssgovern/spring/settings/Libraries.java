package io.ssgovern.spring.settings;

import org.springframework.util.ClassUtils;

/** Detects the optional libraries of the application. */
public final class Libraries {
  public static final String REACTIVE_GATEWAY =
      "org.springframework.cloud.gateway.filter.GlobalFilter";
  public static final String MVC_GATEWAY =
      "org.springframework.cloud.gateway.server.mvc.filter.HttpHeadersFilter";
  public static final String FEIGN = "feign.Request";
  public static final String OPEN_FEIGN = "org.springframework.cloud.openfeign.FeignClient";
  public static final String REST_TEMPLATE = "org.springframework.web.client.RestTemplate";
  public static final String WEB_CLIENT =
      "org.springframework.web.reactive.function.client.WebClient";

  /** Spring 6 and later have it. They use Jakarta's servlets, and observe their HTTP clients. */
  public static final String SPRING_6 = "org.springframework.aot.AotDetector";

  public static final String SENTINEL = "com.alibaba.csp.sentinel.SphU";
  public static final String DUBBO_3 = "org.apache.dubbo.common.deploy.ApplicationDeployer";

  /** The gateway's bean that builds a route for every service. */
  public static final String LOCATOR = "discoveryClientRouteDefinitionLocator";

  private Libraries() {}

  /** Whether the application has either server of Spring Cloud Gateway. */
  public static boolean isGateway() {
    return ClassUtils.isPresent(REACTIVE_GATEWAY, null) || ClassUtils.isPresent(MVC_GATEWAY, null);
  }
}
