package io.ssgovern.spring.clients;

import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.settings.Libraries;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds Feign's hooks. */
@Configuration(proxyBeanMethods = false)
public class FeignConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {Libraries.FEIGN, Libraries.OPEN_FEIGN})
  static class Capabilities {
    @Bean
    FeignAttempts ssGovernFeignAttempts() {
      return new FeignAttempts();
    }

    @Bean
    DefaultFeignFallbacks ssGovernDefaultFeignFallbacks(ListableBeanFactory beans) {
      return new DefaultFeignFallbacks(beans);
    }

    @Bean
    FeignExternalCalls ssGovernFeignExternalCalls(Follower follower) {
      return new FeignExternalCalls(follower);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {Libraries.FEIGN, Libraries.OPEN_FEIGN, Libraries.SPRING_6})
  static class SinceVersion4 {
    @Bean
    FeignHook ssGovernFeignHook() {
      return new FeignHook();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {Libraries.FEIGN, Libraries.OPEN_FEIGN})
  @ConditionalOnMissingClass(Libraries.SPRING_6)
  static class Version3 {
    @Bean
    OldFeignHook ssGovernOldFeignHook() {
      return new OldFeignHook();
    }
  }
}
