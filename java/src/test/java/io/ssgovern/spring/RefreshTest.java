package io.ssgovern.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.gateways.GatewayRoutes;
import io.ssgovern.spring.settings.SpringDefaults;
import io.ssgovern.spring.settings.StartupSettings;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.cloud.context.scope.refresh.RefreshScopeRefreshedEvent;
import org.springframework.cloud.gateway.event.RefreshRoutesEvent;
import org.springframework.cloud.gateway.route.CachingRouteLocator;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import reactor.core.publisher.Flux;

/** What a refresh of the configuration does not apply. */
class RefreshTest {
  static class Pool {}

  private boolean isRouteWrong;

  @Test
  void changedSettingsOfTheStarterAreNamedUntilTheyAreRestored() {
    Map<String, Object> set = new HashMap<>();
    set.put("ssgovern.token", "secret");
    set.put("ssgovern.metadata.id", "${random.uuid}");
    StandardEnvironment environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("set", set));
    ConfigurationPropertySources.attach(environment);
    final StartupSettings settings = new StartupSettings(environment);

    Map<String, Object> changed = new HashMap<>(set);
    changed.remove("ssgovern.token");
    changed.put("ssgovern.trust-lane", false);
    changed.put("shop.title", "two");
    environment.getPropertySources().replace("set", new MapPropertySource("set", changed));
    assertEquals(
        "it needs a restart to apply ssgovern.token, ssgovern.trust-lane", settings.problem());
    environment.getPropertySources().replace("set", new MapPropertySource("set", set));
    assertEquals("", settings.problem());
  }

  @Test
  void routesThatTheGatewayCannotBuildAreReported() {
    GatewayRoutes routes = new GatewayRoutes();
    CachingRouteLocator gateway =
        new CachingRouteLocator(
            () -> isRouteWrong ? Flux.error(new IllegalArgumentException("Paht")) : Flux.empty());
    gateway.setApplicationEventPublisher(
        event -> routes.onApplicationEvent((ApplicationEvent) event));
    gateway.onApplicationEvent(new RefreshRoutesEvent(this));
    for (boolean isWrong : new boolean[] {true, false}) {
      isRouteWrong = isWrong;
      routes.onApplicationEvent(new RefreshScopeRefreshedEvent());
      gateway.onApplicationEvent(new RefreshRoutesEvent(this));
      String problem = routes.problem();
      assertTrue(isWrong ? problem.contains("cannot build") : problem.isEmpty(), problem);
    }
  }

  @Test
  void connectionPoolIsLeftAloneByNameBecauseLibrariesWrapIt() {
    try (GenericApplicationContext context = new GenericApplicationContext()) {
      Pool wrapped = new Pool() {};
      context.registerBean("dataSource", Pool.class, () -> wrapped);
      context.addBeanFactoryPostProcessor(new SpringDefaults(Pool.class.getName()));
      context.refresh();
      assertEquals(
          Pool.class.getName() + ",dataSource," + wrapped.getClass().getName(),
          context.getEnvironment().getProperty("spring.cloud.refresh.never-refreshable"));
    }
  }
}
