package io.ssgovern.spring.registry;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.DiskCache;
import io.ssgovern.spring.settings.LegacySettings;
import io.ssgovern.spring.settings.Libraries;
import io.ssgovern.spring.settings.SettingWarnings;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;
import org.springframework.cloud.client.discovery.event.InstancePreRegisteredEvent;
import org.springframework.cloud.client.discovery.event.InstanceRegisteredEvent;
import org.springframework.cloud.client.loadbalancer.LoadBalancerClientsProperties;
import org.springframework.cloud.client.loadbalancer.reactive.ReactiveLoadBalancer;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** Registration, and what applications rely on from Nacos's and Eureka's starters. */
class ApplicationTest extends Fixture {
  @Test
  void springCloudsOwnSwitchStopsRegistration() {
    start("spring.cloud.service-registry.auto-registration.enabled", "false", "ssgovern.port", 80);
    assertEquals(0, sent("PUT").size());
  }

  /** Regression: 421, which a node answers while a shard moves, made the start fail. */
  @ParameterizedTest
  @CsvSource({"408", "421", "503"})
  void startOutlastsPassingFaultsAndStopsWithoutThePause(int status) {
    failures.put("PUT", status);
    start("ssgovern.port", 80, "ssgovern.drain-pause", "1h");
    assertFalse(sent("PUT").isEmpty());
    context.close();
  }

  /** Regression: it left after 1 s, and callers with Nacos's client lost calls for 35 s. */
  @ParameterizedTest
  @CsvSource({
    "nacos,SS_GOVERN_GRACE_PERIOD,120,40",
    "eureka,SS_GOVERN_GRACE_PERIOD,120s,70",
    "nacos,KUBERNETES_SERVICE_HOST,api,20",
    "nacos,SUPERVISOR_ENABLED,1,1",
    "nacos,SS_GOVERN_GRACE_PERIOD,10,1",
    "nacos,ssgovern.drain-pause,0s,0"
  })
  void stopOutlastsOtherCallersCachesButNotTheGracePeriod(
      String port, String name, String value, long pauseS) {
    node.unconfirmedPorts = Collections.singletonList(port);
    start("ssgovern.port", 80, "ssgovern.drain-pause", null, name, value);
    Registrar registrar = context.getBean(Registrar.class);
    registrar.leave();
    long pauseMs = registrar.pauseMs(System.nanoTime());
    // The fixture's own stop must not wait.
    Map<String, Object> none = Json.object("ssgovern.drain-pause", "0s");
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("stop", none));
    // The time since the drain is deducted, so this allows for a slow machine.
    assertTrue(pauseMs <= 1000 * pauseS && pauseMs >= 600 * pauseS, pauseMs + " ms");
  }

  /** Regression: the pause began anew, although an operator had drained the instance. */
  @Test
  void stopCountsTheTimeSinceAnEarlierDrain() {
    node.unconfirmedPorts = Collections.singletonList("eureka");
    node.disabledForMs = 70_000;
    start("ssgovern.port", 80, "ssgovern.drain-pause", null, "SS_GOVERN_GRACE_PERIOD", "120");
    Registrar registrar = context.getBean(Registrar.class);
    registrar.leave();
    assertEquals(1000, registrar.pauseMs(System.nanoTime()));
  }

  @ParameterizedTest
  @CsvSource({"other,graceful", "server.shutdown,immediate"})
  void callsUnderWayAreFinishedUnlessTheApplicationChoosesOtherwise(String name, String expected) {
    start(name, "immediate");
    assertEquals(expected, context.getEnvironment().getProperty("server.shutdown"));
  }

  @ParameterizedTest
  @CsvSource({"3,1h", "2000000000,100ms"})
  void librariesStopAfterRunningRequestsOrSpringsLimit(int busyChecks, String limit) {
    AtomicInteger checks = new AtomicInteger();
    Shutdown.Server server =
        new Shutdown.Server() {
          @Override
          public boolean leave() {
            return requests.add("left");
          }

          @Override
          public boolean isIdle() {
            return checks.incrementAndGet() > busyChecks && requests.add("idle");
          }
        };
    context.registerBean(Shutdown.Server.class, () -> server);
    context.addApplicationListener(
        event -> {
          if (event instanceof ContextClosedEvent) {
            requests.add("library");
          }
        });
    start("spring.lifecycle.timeout-per-shutdown-phase", limit);
    context.close();
    String expected = busyChecks == 3 ? "[left, idle, library]" : "[left, library]";
    assertEquals(expected, requests.toString());
  }

  @Test
  void rejectedRegistrationStopsTheStart() {
    failures.put("PUT", 403);
    assertThrows(IllegalStateException.class, () -> start("ssgovern.port", 80));
    context.close();
    assertEquals(0, sent("DELETE").size());
  }

  @Test
  void instanceLeavesAlthoughItsDrainIsRejected() {
    failures.put("POST drain", 403);
    start("ssgovern.port", 80);
    context.close();
    assertEquals(1, sent("POST drain").size());
    assertEquals(1, sent("DELETE 127.0.0.1:80").size());
  }

  @Test
  void listenersSeeAndChangeTheRegistration() {
    context.addApplicationListener(
        event -> {
          if (event instanceof InstancePreRegisteredEvent) {
            ((InstancePreRegisteredEvent) event).getRegistration().getMetadata().put("a", "b");
          } else if (event instanceof InstanceRegisteredEvent) {
            requests.add("registered " + context.getBean(Registration.class).getUri());
          }
        });
    start(
        "local.server.port", 80, "local.management.port", 81, "management.server.base-path", "/m");
    String body = sent("PUT").get(0).split(" ", 3)[2];
    assertEquals(
        Json.object("a", "b", "management.port", "81", "management.context-path", "/m/actuator"),
        Json.parse(body).get("metadata").map(Json::text));
    assertEquals(Arrays.asList("registered http://127.0.0.1:80"), sent("registered"));
  }

  @Test
  void statusTakesTheInstanceOutAndIn() {
    start("ssgovern.port", 80);
    OwnRegistry registry = context.getBean(OwnRegistry.class);
    Registration own = context.getBean(Registration.class);
    requests.clear();
    registry.setStatus(own, "OUT_OF_SERVICE");
    assertEquals(1, sent("POST drain").size());
    assertEquals("DOWN", registry.getStatus(own));
    registry.setStatus(own, "up");
    assertEquals(1, sent("PUT 127.0.0.1:80").size());
    assertThrows(IllegalArgumentException.class, () -> registry.setStatus(own, "asleep"));
  }

  /** Regression: a pod that Kubernetes showed as not ready kept getting calls. */
  @Test
  void instanceIsDownWhileTheApplicationRefusesTraffic() throws InterruptedException {
    start("ssgovern.port", 80, "ssgovern.ttl", "2s");
    AvailabilityChangeEvent.publish(context, ReadinessState.REFUSING_TRAFFIC);
    waitUntil(() -> sent("PUT 127.0.0.1:80").toString().contains("\"down\""));
    requests.clear();
    AvailabilityChangeEvent.publish(context, ReadinessState.ACCEPTING_TRAFFIC);
    waitUntil(() -> sent("PUT 127.0.0.1:80").toString().contains("\"up\""));
  }

  @ParameterizedTest
  @CsvSource({"/cache,/cache/spring", "OFF,''"})
  void cacheFollowsTheVariableOfTheSdk(String variable, String root) {
    start("SS_GOVERN_CACHE_DIR", variable);
    assertEquals(root, DiskCache.defaultRoot(context.getEnvironment()));
  }

  @Test
  void factoriesThatReplaceTheBalancerAreNamed() {
    class Grey extends LoadBalancerClientFactory {
      Grey() {
        super(new LoadBalancerClientsProperties());
      }

      @Override
      public ReactiveLoadBalancer<ServiceInstance> getInstance(String service) {
        return null;
      }
    }

    context.registerBean("grey", LoadBalancerClientFactory.class, Grey::new);
    start();
    assertTrue(LegacySettings.warnings(context).toString().contains("Grey replaces the load"));
  }

  @Test
  void oldStarterAndItsUnreadSettingsAreNamedWithoutValues() {
    context.registerBean(
        "old", AutoServiceRegistration.class, () -> new AutoServiceRegistration() {});
    start(
        "ssgovern.auto-setup", "false",
        "eureka.instance.metadataMap.lane", "gray",
        "spring.cloud.nacos.discovery.password", "hunter2",
        "spring.cloud.nacos.discovery.group", "shop",
        "ssgovern.group", "shop");
    List<String> warnings = LegacySettings.warnings(context);
    assertEquals(3, warnings.size());
    assertTrue(warnings.get(0).startsWith("old also registers"));
    assertTrue(warnings.get(1).endsWith("metadata-map: set ssgovern.metadata"));
    assertTrue(warnings.get(2).endsWith("discovery.group, spring.cloud.nacos.discovery.password"));
  }

  @ParameterizedTest
  @CsvSource({
    "ssgovern.group,DEFAULT_GROUP,that is default",
    "ssgovern.namespace,public,that is default",
    "ssgovern.weight,1.0,Nacos calls 1",
    "ssgovern.drainTimeout,40,add the unit s",
    "ssgovern.zoen,east,no setting ssgovern.zoen"
  })
  void likelySlipIsNamed(String name, String value, String warning) {
    start(name, value, "ssgovern.metadata.a", "b", "ssgovern.trustLane", "true");
    List<String> warnings = SettingWarnings.warnings(context.getEnvironment());
    assertTrue(warnings.size() == 1 && warnings.get(0).endsWith(warning), warnings.toString());
  }

  @Test
  void namespacesOfSentinelAndOpenTelemetryMustFollow() {
    String source = "spring.cloud.sentinel.datasource.flow.nacos.";
    Map<String, Object> set = new HashMap<>();
    StandardEnvironment environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("set", set));
    ConfigurationPropertySources.attach(environment);
    set.put(source + "dataId", "a");
    set.put("otel.resource.attributes", "service.name=a");
    assertEquals(0, SettingWarnings.warnings(environment).size());
    set.put("ssgovern.namespace", "dev");
    assertEquals(2, SettingWarnings.warnings(environment).size());
    set.put(source + "namespace", "dev");
    set.put("otel.resource.attributes", "ssg.namespace=dev");
    assertEquals(0, SettingWarnings.warnings(environment).size());
  }

  @Test
  void heartbeatChangesWithTheInstancesOfAnyService() throws InterruptedException {
    List<String> values = new CopyOnWriteArrayList<>();
    context.registerBean(Libraries.LOCATOR, Object.class, Object::new);
    context.addApplicationListener(
        event -> {
          if (event instanceof HeartbeatEvent) {
            values.add(((HeartbeatEvent) event).getValue().toString());
          }
        });
    services.put("orders", Arrays.asList(1));
    start();
    waitUntil(() -> values.toString().contains("i1"));
    services.put("orders", Arrays.asList(1, 2));
    waitUntil(() -> values.toString().contains("i2"));
  }

  @Test
  void healthCheckAsksNoNode() {
    start();
    String query = "spring.cloud.discovery.client.health-indicator.use-services-query";
    assertEquals("false", context.getEnvironment().getProperty(query));
    context.getBean(Discovery.class).probe();
    assertEquals(0, sent("GET").size());
  }

  @Test
  void byDefaultItAdoptsOldSettingsAndAsksForEveryRule() throws InterruptedException {
    start("ssgovern.port", 80, "eureka.instance.appname", "shop");
    assertEquals("shop", context.getBean(Registration.class).getServiceId());
    waitUntil(
        () ->
            node.features().containsAll(Arrays.asList("full", "timeouts", "serves:127.0.0.1:80")));
  }
}
