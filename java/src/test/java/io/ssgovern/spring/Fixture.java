package io.ssgovern.spring;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.startup.AutoSetup;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;

/** An application with the starter, and a scripted node. Real nodes are in tests/compat. */
@Timeout(120)
public abstract class Fixture {
  public AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

  public final FakeNode node = new FakeNode(1, "127.0.0.1", 0);
  public final List<String> requests = node.requests;
  public final Map<String, List<Integer>> services = node.services;
  public final Map<String, Integer> failures = node.failures;

  @TempDir public Path cache;

  @AfterEach
  void stop() {
    context.close();
    node.close();
  }

  /** Takes properties as names and values, which alternate. */
  public void start(Object... properties) {
    Map<String, Object> all = new HashMap<>();
    all.put("ssgovern.server", "127.0.0.1:" + node.port());
    all.put("ssgovern.cache-dir", cache.toString());
    all.put("ssgovern.drain-pause", "0s");
    all.put("ssgovern.report.enabled", false);
    all.put("spring.application.name", "web");
    all.put("loadbalancer.client.name", "orders");
    all.putAll(Json.object(properties));
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", all));
    final boolean hasCache = cache.toFile().list().length > 0;
    new AutoSetup().initialize(context);
    context.register(SsGovernAutoConfiguration.class);
    context.refresh();
    Follower follower = context.getBean(Follower.class);
    // A start would wait some seconds for a poll that fails. Ending that wait also ends the use of
    // the disk cache, so it lasts until the cache has been read.
    assertDoesNotThrow(
        () -> waitUntil(() -> follower.obstacle().isEmpty() || follower.isCutOff && !hasCache));
    follower.own.ready.complete(null);
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
  }

  public List<String> sent(String start) {
    return requests.stream().filter(line -> line.startsWith(start)).collect(Collectors.toList());
  }

  /** Returns once the condition holds. The test's time-out ends the wait. */
  public static void waitUntil(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(10);
    }
  }
}
