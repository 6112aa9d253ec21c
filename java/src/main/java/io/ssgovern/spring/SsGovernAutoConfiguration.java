package io.ssgovern.spring;

import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.balancer.Fallbacks;
import io.ssgovern.spring.balancer.SwitchAnswers;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.clients.ClientConfiguration;
import io.ssgovern.spring.clients.FeignConfiguration;
import io.ssgovern.spring.dubbo.DubboConfiguration;
import io.ssgovern.spring.gateways.GatewayConfiguration;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.DiskCache;
import io.ssgovern.spring.nodes.Features;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.nodes.PolledItems;
import io.ssgovern.spring.nodes.Servers;
import io.ssgovern.spring.nodes.Tls;
import io.ssgovern.spring.nodes.Token;
import io.ssgovern.spring.registry.Discovery;
import io.ssgovern.spring.registry.Heartbeats;
import io.ssgovern.spring.registry.OwnRegistry;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.reporting.ReportingConfiguration;
import io.ssgovern.spring.sentinel.SentinelConfiguration;
import io.ssgovern.spring.servers.ServerConfiguration;
import io.ssgovern.spring.settings.RemovedSettings;
import io.ssgovern.spring.settings.Settings;
import io.ssgovern.spring.settings.SpringDefaults;
import io.ssgovern.spring.settings.StartupSettings;
import io.ssgovern.spring.threads.AsyncLanes;
import io.ssgovern.spring.threads.BreakerLanes;
import io.ssgovern.spring.threads.ExecutorLanes;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.ConditionalOnDiscoveryEnabled;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.client.serviceregistry.ServiceRegistry;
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
      "org.springframework.cloud.client.ReactiveCommonsClientAutoConfiguration",
      "org.springframework.cloud.client.serviceregistry.ServiceRegistryAutoConfiguration"
    },
    afterName = {
      "com.alibaba.cloud.nacos.registry.NacosServiceRegistryAutoConfiguration",
      "org.springframework.cloud.netflix.eureka.EurekaClientAutoConfiguration",
      "org.springframework.cloud.consul.serviceregistry"
          + ".ConsulAutoServiceRegistrationAutoConfiguration",
      "org.springframework.cloud.zookeeper.serviceregistry"
          + ".ZookeeperAutoServiceRegistrationAutoConfiguration"
    })
@ConditionalOnDiscoveryEnabled
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
@LoadBalancerClients(defaultConfiguration = Balancer.PerService.class)
@Import({
  ServerConfiguration.class,
  FeignConfiguration.class,
  ClientConfiguration.class,
  GatewayConfiguration.class,
  DubboConfiguration.class,
  ReportingConfiguration.class,
  SentinelConfiguration.class
})
public class SsGovernAutoConfiguration {
  /** Bound here, because Boot 2 and 3 have no annotation for a constructor in common. */
  @Bean
  SsGovernProperties ssGovernProperties(Environment environment) {
    RemovedSettings.check(environment);
    return Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
  }

  @Bean
  @Lazy(false)
  StartupSettings ssGovernStartupSettings(Environment environment) {
    return new StartupSettings(environment);
  }

  @Bean
  Nodes ssGovernNodes(SsGovernProperties settings, ApplicationContext context) {
    Environment environment = context.getEnvironment();
    String warning = Token.warning(settings, environment);
    if (!warning.isEmpty()) {
      LogFactory.getLog(SsGovernAutoConfiguration.class).warn(warning);
    }
    Servers servers = new Servers(settings, environment);
    Token token = Token.of(settings, environment);
    return new Nodes(servers, settings.namespace(), token, Tls.of(settings, servers, context));
  }

  @Bean
  Follower ssGovernFollower(
      SsGovernProperties settings,
      Environment environment,
      Nodes nodes,
      ListableBeanFactory beans) {
    String service = Settings.or(settings.service(), environment, "spring.application.name");
    String home = DiskCache.defaultRoot(environment);
    Set<String> servers = new TreeSet<>(new Servers(settings, environment).names);
    // The last word keeps out the cache of a program that has followed fewer kinds of rules.
    List<Object> scope =
        Arrays.asList(servers, settings.namespace(), settings.group(), service, Features.FULL);
    DiskCache cache =
        new DiskCache(settings.cacheDir() == null ? home : settings.cacheDir(), Json.write(scope));
    Target.Caller caller = new Target.Caller(service, Settings.labelsOf(settings, environment));
    // Not those of a parent context, which has its own poll.
    PolledItems items =
        beans.getBeansOfType(PolledItems.class, false, false).values().stream()
            .findAny()
            .orElse(null);
    return new Follower(nodes, settings, caller, cache, items);
  }

  @Bean
  Fallbacks ssGovernFallbacks(ListableBeanFactory beans, Follower follower) {
    Fallbacks fallbacks = new Fallbacks(beans);
    follower.listen(
        target ->
            target
                .rules
                .fallbacks()
                .filter(fallback -> !fallbacks.has(fallback))
                .forEach(follower.features::addMissingFallback));
    return fallbacks;
  }

  @Bean
  @Lazy(false)
  Registrar ssGovernRegistrar(
      ApplicationContext context, SsGovernProperties settings, Nodes nodes, Follower follower) {
    return new Registrar(context, settings, nodes, follower);
  }

  /** An old starter that is still there keeps its beans, because two would fail an injection. */
  @Bean
  @ConditionalOnMissingBean
  Registration ssGovernRegistration(Registrar registrar) {
    return registrar.instance;
  }

  @Bean
  @ConditionalOnMissingBean(ServiceRegistry.class)
  ServiceRegistry<Registration> ssGovernServiceRegistry(Registrar registrar) {
    return new OwnRegistry(registrar);
  }

  @Bean
  Discovery ssGovernDiscoveryClient(Follower follower) {
    return new Discovery(follower);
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
    return ExecutorLanes::decorate;
  }

  @Bean
  static SpringDefaults ssGovernDefaults() {
    return new SpringDefaults(SpringDefaults.HIKARI);
  }

  @Bean
  static AsyncLanes ssGovernAsyncLanes() {
    return new AsyncLanes();
  }

  @Bean
  static ExecutorLanes ssGovernExecutorLanes() {
    return new ExecutorLanes();
  }

  @Bean
  static BreakerLanes ssGovernBreakerLanes() {
    return new BreakerLanes();
  }

  @Bean
  Heartbeats ssGovernHeartbeats(ApplicationContext context, Follower follower) {
    return new Heartbeats(context, follower);
  }
}
