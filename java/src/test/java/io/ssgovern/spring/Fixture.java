package io.ssgovern.spring;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.util.StreamUtils;

/** An application with the starter, and a scripted node. Real nodes are in tests/compat. */
@Timeout(120)
public abstract class Fixture {
  public AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

  /** Each request but the polls, as method, last part of the path, and body. */
  public final List<String> requests = new CopyOnWriteArrayList<>();

  /** The ports of each service's instances, all on loopback. */
  public final Map<String, List<Integer>> services = new ConcurrentHashMap<>();

  /** The status for requests whose method and last part of the path start with the key. */
  public final Map<String, Integer> failures = new ConcurrentHashMap<>();

  /** The features in the last poll. */
  public volatile List<String> features = Collections.emptyList();

  @TempDir public Path cache;
  private HttpServer node;

  @BeforeEach
  void listen() throws IOException {
    node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.setExecutor(Executors.newCachedThreadPool(Daemons.named("node")));
    node.createContext("/", this::answer);
    node.start();
  }

  @AfterEach
  void stop() {
    context.close();
    node.stop(0);
  }

  /** Takes properties as names and values, which alternate. */
  public void start(Object... properties) {
    Map<String, Object> all = new HashMap<>();
    all.put("ssgovern.server", "127.0.0.1:" + node.getAddress().getPort());
    all.put("ssgovern.cache-dir", cache.toString());
    all.put("ssgovern.drain-pause", "0s");
    all.put("spring.application.name", "web");
    all.put("loadbalancer.client.name", "orders");
    all.putAll(Json.object(properties));
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", all));
    new AutoSetup().initialize(context);
    context.register(SsGovernAutoConfiguration.class);
    context.refresh();
    context.getBean(Follower.class).own.ready.complete(null);
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
  }

  public List<String> sent(String start) {
    return requests.stream().filter(each -> each.startsWith(start)).collect(Collectors.toList());
  }

  /** Returns once the condition holds. The test's time-out ends the wait. */
  public static void waitUntil(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(10);
    }
  }

  private void answer(HttpExchange exchange) throws IOException {
    String path = exchange.getRequestURI().getPath();
    String request = exchange.getRequestMethod() + " " + path.substring(path.lastIndexOf('/') + 1);
    String body = StreamUtils.copyToString(exchange.getRequestBody(), StandardCharsets.UTF_8);
    List<Object> listed = new ArrayList<>();
    if (path.contains("/following/")) {
      features = Json.parse(body).get("features").list(Json::text);
      listed.addAll(changed(Json.parse(body)));
    } else {
      requests.add(request + " " + body);
      services.keySet().forEach(each -> listed.add(Json.object("service", each)));
    }
    int status = 200;
    for (Map.Entry<String, Integer> each : failures.entrySet()) {
      status = request.startsWith(each.getKey()) ? each.getValue() : status;
    }
    Object answer = Json.object("services", listed, "applied", true, "subscribers", 0);
    byte[] bytes = Json.write(answer).getBytes(StandardCharsets.UTF_8);
    exchange.sendResponseHeaders(status, bytes.length);
    exchange.getResponseBody().write(bytes);
    exchange.close();
  }

  private List<Object> changed(Json poll) {
    List<Object> changed = new ArrayList<>();
    for (Json asked : poll.get("services").list(each -> each)) {
      List<Object> instances = new ArrayList<>();
      for (int port : services.getOrDefault(asked.text("service"), Collections.emptyList())) {
        instances.add(
            Json.object(
                "id", "i" + port, "host", "127.0.0.1", "port", port, "weight", 1, "healthy", true));
      }
      String tag = instances.toString();
      if (!tag.equals(asked.text("applied"))) {
        Map<String, Object> service = Json.object("tag", tag, "instances", instances);
        service.putAll(Json.object("service", asked.get("service"), "own", asked.get("own")));
        changed.add(service);
      }
    }
    return changed;
  }
}
