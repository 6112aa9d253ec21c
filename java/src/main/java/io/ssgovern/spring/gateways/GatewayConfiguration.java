package io.ssgovern.spring.gateways;

import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.servers.RefusalHandlers;
import io.ssgovern.spring.settings.Libraries;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds the hooks of the Spring Cloud Gateway that the application has. */
@Configuration(proxyBeanMethods = false)
public class GatewayConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.REACTIVE_GATEWAY)
  static class Reactive {
    @Bean
    GatewayHook ssGovernGatewayHook(Follower follower) {
      return new GatewayHook(follower);
    }

    @Bean
    GatewayAttempts ssGovernGatewayAttempts(Follower follower, RefusalHandlers handlers) {
      return new GatewayAttempts(follower, handlers);
    }

    @Bean
    GatewayAnswers ssGovernGatewayAnswers() {
      return new GatewayAnswers();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {Libraries.MVC_GATEWAY, Libraries.SPRING_6})
  static class WebMvc {
    @Bean
    MvcGatewayHook ssGovernMvcGatewayHook() {
      return new MvcGatewayHook();
    }

    @Bean
    MvcGatewayCalls ssGovernMvcGatewayCalls(Follower follower, RefusalHandlers handlers) {
      return new MvcGatewayCalls(follower, handlers);
    }
  }
}
