package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.settings.Libraries;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.web.reactive.HandlerResultHandler;
import org.springframework.web.server.WebFilter;
import org.springframework.web.servlet.HandlerExceptionResolver;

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

  @Bean
  @ConditionalOnWebApplication
  FailurePolicy ssGovernFailurePolicy(Environment environment) {
    return new FailurePolicy(environment);
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnClass(name = "org.springframework.web.servlet.DispatcherServlet")
  @ConditionalOnProperty(name = "ssgovern.failures.enabled", matchIfMissing = true)
  static class MvcFailures {
    @Bean
    MvcOutcomes ssGovernMvcOutcomes(FailurePolicy failures) {
      return new MvcOutcomes(failures);
    }

    @Bean
    HandlerExceptionResolver ssGovernExceptionObserver() {
      return MvcOutcomes.resolver();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
  @ConditionalOnProperty(name = "ssgovern.failures.enabled", matchIfMissing = true)
  static class WebFluxFailures {
    @Bean
    WebFluxOutcomes ssGovernWebFluxOutcomes(
        FailurePolicy failures, ObjectProvider<HandlerResultHandler> all) {
      return new WebFluxOutcomes(failures, all);
    }

    @Bean
    static WebFluxOutcomes.Advising ssGovernExceptionHandlerAdvising() {
      return new WebFluxOutcomes.Advising();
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
        Environment environment,
        RefusalHandlers handlers,
        FailurePolicy failures) {
      return new ServletHook(follower, registrar, environment, handlers, failures);
    }

    @Bean
    ClaimFilter ssGovernClaimFilter(Follower follower, SsGovernProperties settings) {
      return new ClaimFilter(new HeaderTrustPolicy(follower, settings));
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
        Environment environment,
        RefusalHandlers handlers,
        FailurePolicy failures) {
      return new JavaxServletHook(follower, registrar, environment, handlers, failures);
    }

    @Bean
    JavaxClaimFilter ssGovernJavaxClaimFilter(Follower follower, SsGovernProperties settings) {
      return new JavaxClaimFilter(new HeaderTrustPolicy(follower, settings));
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
  static class WebFlux {
    @Bean
    WebFluxHook ssGovernWebFluxHook(
        Follower follower,
        Registrar registrar,
        Environment environment,
        RefusalHandlers handlers,
        FailurePolicy failures) {
      return new WebFluxHook(follower, registrar, environment, handlers, failures);
    }

    @Bean
    @ConditionalOnClass(name = "reactor.netty.Connection")
    WebFilter ssGovernNettyReadResumer() {
      return new NettyReadResumer();
    }

    @Bean
    ClaimHandler ssGovernClaimHandler(Follower follower, SsGovernProperties settings) {
      return new ClaimHandler(new HeaderTrustPolicy(follower, settings));
    }
  }
}
