package io.ssgovern.spring.reporting;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.databases.DatabaseHooks;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.registry.Registrar;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;

/** Reports calls, traces, logs and samples to the collectors. */
@Configuration(proxyBeanMethods = false)
public class ReportingConfiguration {
  @Bean
  static DatabaseHooks ssGovernDatabaseHooks(Environment environment) {
    ReportSettings settings = ReportSettings.of(environment);
    return new DatabaseHooks(settings.isEnabled && settings.hasStatements);
  }

  @Bean
  @Lazy(false)
  Reporter ssGovernReporter(
      ApplicationContext context,
      SsGovernProperties settings,
      Nodes nodes,
      Follower follower,
      Registrar registrar,
      DatabaseHooks databases)
      throws InterruptedException {
    databases.connect(follower.recorder);
    return new Reporter(context, settings, nodes, follower, registrar);
  }
}
