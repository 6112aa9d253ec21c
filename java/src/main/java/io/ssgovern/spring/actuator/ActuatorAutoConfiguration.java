package io.ssgovern.spring.actuator;

import io.ssgovern.spring.config.ItemFollower;
import io.ssgovern.spring.nodes.Follower;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.autoconfigure.endpoint.condition.ConditionalOnAvailableEndpoint;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds the endpoint {@code ssgovern}, and the meters of limits and breakers. */
@AutoConfiguration(afterName = "io.ssgovern.spring.SsGovernAutoConfiguration")
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
public class ActuatorAutoConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(
      name = "org.springframework.boot.actuate.autoconfigure.endpoint.EndpointAutoConfiguration")
  static class WithActuator {
    @Bean
    @ConditionalOnAvailableEndpoint
    SsGovernEndpoint ssGovernEndpoint(
        ObjectProvider<Follower> follower, ObjectProvider<ItemFollower> items) {
      return new SsGovernEndpoint(follower, items);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "io.micrometer.core.instrument.binder.MeterBinder")
  @ConditionalOnBean(Follower.class)
  static class WithMicrometer {
    @Bean
    RuleMeters ssGovernRuleMeters(Follower follower) {
      return new RuleMeters(follower);
    }
  }
}
