package io.ssgovern.spring.clients;

import io.ssgovern.spring.settings.Libraries;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds the hooks of Spring's HTTP clients. */
@Configuration(proxyBeanMethods = false)
public class ClientConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.REST_TEMPLATE)
  static class Blocking {
    @Bean
    RestClientHook ssGovernRestClientHook() {
      return new RestClientHook();
    }

    @Bean
    static RestClientAttempts ssGovernRestClientAttempts() {
      return new RestClientAttempts();
    }
  }

  /** A class of its own, because Boot 4 lacks an interface of this hook. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.REST_TEMPLATE)
  @ConditionalOnMissingClass(Libraries.SPRING_6)
  static class BlockingOnSpring5 {
    @Bean
    RestTemplateExternalCalls ssGovernRestTemplateExternalCalls(
        ConfigurableListableBeanFactory beans) {
      return new RestTemplateExternalCalls(beans);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.WEB_CLIENT)
  static class Reactive {
    @Bean
    WebClientHook ssGovernWebClientHook() {
      return new WebClientHook();
    }

    @Bean
    static WebClientAttempts ssGovernWebClientAttempts() {
      return new WebClientAttempts();
    }

    @Bean
    @ConditionalOnMissingClass(Libraries.SPRING_6)
    static WebClientExternalCalls ssGovernWebClientExternalCalls(BeanFactory beans) {
      return new WebClientExternalCalls(beans);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = {Libraries.REST_TEMPLATE, Libraries.SPRING_6})
  static class Observed {
    @Bean
    static ObservedExternalCalls ssGovernObservedExternalCalls(
        ConfigurableListableBeanFactory beans) {
      return new ObservedExternalCalls(beans);
    }
  }
}
