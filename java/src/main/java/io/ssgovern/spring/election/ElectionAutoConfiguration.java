package io.ssgovern.spring.election;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.settings.Settings;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;

/** Also applies without discovery, so that a leader's method never runs everywhere unnoticed. */
@AutoConfiguration(afterName = "io.ssgovern.spring.SsGovernAutoConfiguration")
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
public class ElectionAutoConfiguration {
  @Bean
  static LeaderMethods ssGovernLeaderMethods(Environment environment) {
    return new LeaderMethods(Settings.isEnabled(environment));
  }

  @Bean
  @Lazy(false)
  @ConditionalOnBean(Registrar.class)
  Election ssGovernElection(
      ApplicationContext context,
      SsGovernProperties settings,
      Nodes nodes,
      Follower follower,
      Registrar registrar,
      LeaderMethods methods) {
    return new Election(context, settings, nodes, follower, registrar, methods);
  }
}
