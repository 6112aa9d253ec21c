package io.ssgovern.spring;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import javax.net.ssl.SSLContext;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.cloud.client.ConditionalOnDiscoveryEnabled;
import org.springframework.cloud.loadbalancer.annotation.LoadBalancerClients;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.core.task.TaskDecorator;

/** Makes ss-govern the application's registry and load balancer. */
@AutoConfiguration(
    beforeName = {
      "org.springframework.cloud.client.CommonsClientAutoConfiguration",
      "org.springframework.cloud.client.ReactiveCommonsClientAutoConfiguration"
    })
@ConditionalOnDiscoveryEnabled
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
@EnableConfigurationProperties(SsGovernProperties.class)
@LoadBalancerClients(defaultConfiguration = Balancer.PerService.class)
@Import(LibraryHooks.class)
public class SsGovernAutoConfiguration {
  @Bean
  Nodes ssGovernNodes(
      SsGovernProperties settings, Environment environment, ObjectProvider<SslBundles> bundles) {
    String bundle = Facts.present(settings.sslBundle());
    SSLContext tls =
        bundle == null ? null : bundles.getObject().getBundle(bundle).createSslContext();
    String token = or(settings.token(), environment, "SS_GOVERN_TOKEN");
    return new Nodes(settings.server(), settings.namespace(), token, tls);
  }

  @Bean
  Follower ssGovernFollower(SsGovernProperties settings, Environment environment, Nodes nodes) {
    Map<String, String> labels = new HashMap<>(settings.metadata());
    // Applications that come from Nacos or Eureka have their version and zone in the metadata.
    String version = settings.version() == null ? labels.get("version") : settings.version();
    labels.put("version", or(version, environment, "spring.application.version"));
    labels.compute("zone", (name, old) -> settings.zone().isEmpty() ? old : settings.zone());
    labels.values().removeIf(String::isEmpty);
    String service = or(settings.service(), environment, "spring.application.name");
    return new Follower(nodes, settings.group(), new Target.Caller(service, Map.copyOf(labels)));
  }

  @Bean
  @Lazy(false)
  Registrar ssGovernRegistrar(
      ApplicationContext context, SsGovernProperties settings, Nodes nodes, Follower follower) {
    return new Registrar(context, settings, nodes, follower);
  }

  @Bean
  Discovery ssGovernDiscoveryClient(SsGovernProperties settings, Nodes nodes, Follower follower) {
    return new Discovery(nodes, settings.group(), follower);
  }

  @Bean
  Discovery.Reactive ssGovernReactiveDiscoveryClient(Discovery blocking) {
    return new Discovery.Reactive(blocking);
  }

  @Bean
  SwitchAnswers ssGovernSwitchAnswers() {
    return new SwitchAnswers();
  }

  /** Boot 3 uses no decorator at all if it finds two, so the application's own one wins. */
  @Bean
  @ConditionalOnMissingBean
  TaskDecorator ssGovernTaskDecorator() {
    return AsyncLanes::decorate;
  }

  @Bean
  static AsyncLanes ssGovernAsyncLanes() {
    return new AsyncLanes();
  }

  @Bean
  Heartbeats ssGovernHeartbeats(ApplicationContext context, Discovery discovery) {
    return new Heartbeats(context, discovery);
  }

  private static String or(String own, Environment environment, String property) {
    return Objects.requireNonNullElse(own, environment.getProperty(property, ""));
  }
}
