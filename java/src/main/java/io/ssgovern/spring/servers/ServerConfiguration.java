package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.settings.ConditionalOnFeature;
import io.ssgovern.spring.settings.ConditionalOnFeature.Feature;
import io.ssgovern.spring.settings.Libraries;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;

/** Adds the hooks of the web server that the application has. */
@Configuration(proxyBeanMethods = false)
public class ServerConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.REST_TEMPLATE)
  static class Web {
    @Bean
    RefusalHandlers ssGovernRefusalHandlers(
        ListableBeanFactory beans, SsGovernProperties settings) {
      return new RefusalHandlers(beans, settings);
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnClass(name = Libraries.SPRING_6)
  static class Jakarta {
    @Bean
    ServletHook ssGovernServletHook(
        Follower follower,
        Registrar registrar,
        SsGovernProperties settings,
        Environment environment,
        RefusalHandlers handlers) {
      return new ServletHook(follower, registrar, settings, environment, handlers);
    }

    @Bean
    @ConditionalOnFeature(Feature.UNTRUSTED_LANES)
    UntrustedLaneFilter ssGovernUntrustedLaneFilter() {
      return new UntrustedLaneFilter();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnMissingClass(Libraries.SPRING_6)
  static class Javax {
    @Bean
    JavaxServletHook ssGovernJavaxServletHook(
        Follower follower,
        Registrar registrar,
        SsGovernProperties settings,
        Environment environment,
        RefusalHandlers handlers) {
      return new JavaxServletHook(follower, registrar, settings, environment, handlers);
    }

    @Bean
    @ConditionalOnFeature(Feature.UNTRUSTED_LANES)
    JavaxUntrustedLaneFilter ssGovernJavaxUntrustedLaneFilter() {
      return new JavaxUntrustedLaneFilter();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
  static class WebFlux {
    @Bean
    WebFluxHook ssGovernWebFluxHook(
        Follower follower,
        Registrar registrar,
        SsGovernProperties settings,
        Environment environment,
        RefusalHandlers handlers) {
      return new WebFluxHook(follower, registrar, settings, environment, handlers);
    }

    @Bean
    @ConditionalOnFeature(Feature.UNTRUSTED_LANES)
    UntrustedLaneHandler ssGovernUntrustedLaneHandler() {
      return new UntrustedLaneHandler();
    }
  }
}
