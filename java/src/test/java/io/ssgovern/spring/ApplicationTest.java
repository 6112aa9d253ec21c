package io.ssgovern.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.cloud.loadbalancer.core.RandomLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ReactorLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** The starter among the beans and settings that applications bring along; its node is down. */
@Timeout(120)
class ApplicationTest {
  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();
  private final List<String> requests = new CopyOnWriteArrayList<>();
  private HttpServer node;

  @EnableAsync
  static class Jobs {
    @Async("own")
    public CompletableFuture<String> lane() {
      return CompletableFuture.completedFuture(Lanes.current());
    }
  }

  static class OwnBalancer {
    @Bean
    ReactorLoadBalancer<ServiceInstance> random() {
      return new RandomLoadBalancer(null, "orders");
    }
  }

  @BeforeEach
  void listen() throws IOException {
    node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext(
        "/",
        exchange -> {
          requests.add(exchange.getRequestMethod());
          exchange.sendResponseHeaders(503, 2);
          exchange.getResponseBody().write("{}".getBytes(StandardCharsets.UTF_8));
          exchange.close();
        });
    node.start();
  }

  @AfterEach
  void stop() {
    context.close();
    node.stop(0);
  }

  private void start(Map<String, String> properties) {
    Map<String, Object> all = new HashMap<>(properties);
    all.put("ssgovern.server", "127.0.0.1:" + node.getAddress().getPort());
    all.put("spring.application.name", "web");
    all.put("loadbalancer.client.name", "orders");
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", all));
    context.register(SsGovernAutoConfiguration.class);
    context.refresh();
    context.getBean(Follower.class).own.ready.complete(null);
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
  }

  @Test
  void asyncCarriesTheLaneInAnyExecutorAndLeavesNoneBehind() throws Exception {
    ExecutorService own = Executors.newSingleThreadExecutor();
    context.registerBean(
        "own", ExecutorService.class, () -> own, bean -> bean.setDestroyMethodName("shutdown"));
    context.register(Jobs.class);
    start(Map.of());
    Jobs jobs = context.getBean(Jobs.class);
    assertEquals("gray", Lanes.in("gray", jobs::lane).get());
    assertEquals("", own.submit(() -> Lanes.current()).get());
    assertEquals("", jobs.lane().get());
  }

  @Test
  void scheduledJobIsNotInTheLaneOfTheRequestThatSetItUp() throws Exception {
    start(Map.of());
    ThreadPoolTaskScheduler scheduler = new ThreadPoolTaskScheduler();
    scheduler.setTaskDecorator(context.getBean(TaskDecorator.class));
    scheduler.initialize();
    CompletableFuture<String> seen = new CompletableFuture<>();
    Runnable job = () -> seen.complete(Lanes.current());
    Lanes.in("gray", () -> scheduler.scheduleAtFixedRate(job, Instant.now(), Duration.ofDays(1)));
    assertEquals("", seen.get());
    scheduler.shutdown();
  }

  @Test
  void ownBalancerDoesNotHideOurs() {
    context.register(OwnBalancer.class, Balancer.PerService.class);
    start(Map.of());
    assertInstanceOf(Balancer.class, context.getBean(ReactorServiceInstanceLoadBalancer.class));
  }

  @Test
  void springCloudsOwnSwitchStopsRegistration() {
    String automatic = "spring.cloud.service-registry.auto-registration.enabled";
    start(Map.of(automatic, "false", "ssgovern.port", "80"));
    assertEquals(-1, requests.indexOf("PUT"));
  }

  @Test
  void processThatNeverRegisteredStopsWithoutThePause() {
    start(Map.of("ssgovern.port", "80", "ssgovern.drain-pause", "1h"));
    assertTrue(requests.contains("PUT"));
    context.close();
  }

  @Test
  void oldStarterAndItsUnreadSettingsAreNamed() {
    context.registerBean(
        "old", AutoServiceRegistration.class, () -> new AutoServiceRegistration() {});
    start(
        Map.of(
            "eureka.instance.metadataMap.lane", "gray",
            "spring.cloud.nacos.discovery.group", "shop",
            "ssgovern.group", "shop"));
    List<String> warnings = Leftovers.warnings(context);
    assertEquals(2, warnings.size());
    assertTrue(warnings.get(0).startsWith("old also registers"));
    assertTrue(warnings.get(1).endsWith("metadata-map: set ssgovern.metadata"));
  }

  @Test
  void gatewaysLocatorReceivesHeartbeats() throws Exception {
    CompletableFuture<Object> value = new CompletableFuture<>();
    context.registerBean(Heartbeats.LOCATOR, Object.class, Object::new);
    context.addApplicationListener(
        event -> {
          if (event instanceof HeartbeatEvent beat) {
            value.complete(beat.getValue());
          }
        });
    start(Map.of());
    assertEquals(List.of(), value.get());
  }

  @Test
  void healthCheckAsksNoNodeDuringAnOutage() throws InterruptedException {
    start(Map.of());
    while (!context.getBean(Follower.class).isCutOff) {
      Thread.sleep(10);
    }
    context.getBean(Discovery.class).probe();
    assertEquals(-1, requests.indexOf("GET"));
  }

  @Test
  void overlongNameIsKeptOutOfThePoll() {
    start(Map.of());
    Discovery discovery = context.getBean(Discovery.class);
    assertThrows(IllegalArgumentException.class, () -> discovery.getInstances("x".repeat(513)));
  }

  @Test
  void missingInstanceIsBlamedOnItsCause() {
    assertTrue(Balancer.reason("orders", Target.UNKNOWN, "").startsWith("no node has sent"));
    Target empty = new Target(new Json(null), 0);
    assertTrue(Balancer.reason("ORDERS", empty, "").endsWith("is it orders?"));
  }
}
