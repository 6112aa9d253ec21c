package io.ssgovern.spring.dubbo;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.settings.Libraries;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;

/** Adds Dubbo's hook. */
@Configuration(proxyBeanMethods = false)
public class DubboConfiguration {
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = Libraries.DUBBO_3)
  static class Dubbo3 {
    @Bean
    @Lazy(false)
    DubboHook ssGovernDubboHook(
        ApplicationContext context,
        Follower follower,
        Registrar registrar,
        SsGovernProperties settings) {
      return new DubboHook(context, follower, registrar, settings);
    }
  }
}
