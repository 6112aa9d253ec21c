package io.ssgovern.spring.balancer;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.Lanes;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.DiskCache;
import io.ssgovern.spring.registry.Discovery;
import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Collections;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.CompletionContext;
import org.springframework.cloud.client.loadbalancer.DefaultRequest;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.loadbalancer.core.RandomLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ReactorLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.support.ServiceInstanceListSuppliers;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;

/** Where a call's instances come from, and which ones are left out. */
class BalancerTest extends Fixture {
  static class OwnBalancer {
    @Bean
    ReactorLoadBalancer<ServiceInstance> random() {
      return new RandomLoadBalancer(null, "orders");
    }
  }

  @BeforeEach
  void addBalancer() {
    context.register(Balancer.PerService.class);
  }

  private Response<ServiceInstance> choose() {
    return context.getBean(Balancer.class).choose(new DefaultRequest<>()).block();
  }

  private Set<Integer> chosenPorts() {
    return IntStream.range(0, 64)
        .mapToObj(index -> choose().getServer().getPort())
        .collect(Collectors.toSet());
  }

  private void fail(int port, Exception failure) {
    Response<ServiceInstance> chosen =
        Stream.generate(this::choose)
            .filter(response -> response.getServer().getPort() == port)
            .findFirst()
            .get();
    context
        .getBean(Ejections.class)
        .onComplete(
            new CompletionContext<>(
                CompletionContext.Status.FAILED, failure, new DefaultRequest<>(), chosen));
  }

  private void restartWithoutNodes() {
    context.close();
    failures.put("", 503);
    context = new AnnotationConfigApplicationContext();
    addBalancer();
    start("loadbalancer.client.name", "ORDERS");
  }

  private static ServerSocket listenOn(int port) throws IOException {
    return new ServerSocket(port, 50, InetAddress.getByName("127.0.0.1"));
  }

  @Test
  void ownBalancerDoesNotHideOurs() {
    context.register(OwnBalancer.class);
    start();
    assertInstanceOf(Balancer.class, context.getBean(ReactorServiceInstanceLoadBalancer.class));
  }

  @Test
  void staticInstancesServeUntilOneRegisters() throws InterruptedException {
    ServiceInstance listed = new DefaultServiceInstance(null, "orders", "127.0.0.1", -1, true);
    context.registerBean(
        ServiceInstanceListSupplier.class,
        () -> ServiceInstanceListSuppliers.from("orders", listed));
    start();
    ServiceInstance chosen = Lanes.in("gray", this::choose).getServer();
    assertEquals("https://127.0.0.1:443", chosen.getUri().toString());
    assertEquals("gray", Endpoint.headersOf(chosen).get("service-lane"));
    services.put("orders", Arrays.asList(1));
    waitUntil(() -> chosenPorts().equals(Collections.singleton(1)));
  }

  @ParameterizedTest
  @CsvSource({"ORDERS,orders", "ORDERSERVICE,orderService", "orders,ORDERS"})
  void nameInAnotherCaseFindsTheService(String called, String registered) {
    services.put(registered, Arrays.asList(1));
    start("loadbalancer.client.name", called);
    assertEquals(Collections.singleton(1), chosenPorts());
  }

  @Test
  void serviceThatLostItsInstancesIsNotTakenForItsNamesake() throws InterruptedException {
    services.put("Orders", Arrays.asList(1));
    services.put("orders", Arrays.asList(2));
    start("loadbalancer.client.name", "Orders");
    assertEquals(Collections.singleton(1), chosenPorts());
    services.remove("Orders");
    waitUntil(() -> !choose().hasServer());
  }

  @Test
  void deadInstanceIsLeftOutUntilItAcceptsConnections() throws Exception {
    try (ServerSocket alive = listenOn(0)) {
      int dead;
      try (ServerSocket closed = listenOn(0)) {
        dead = closed.getLocalPort();
      }
      services.put("orders", Arrays.asList(alive.getLocalPort(), dead));
      start();
      fail(dead, new IllegalStateException(new ConnectException()));
      assertEquals(Collections.singleton(alive.getLocalPort()), chosenPorts());
      try (ServerSocket back = listenOn(dead)) {
        waitUntil(() -> chosenPorts().contains(back.getLocalPort()));
      }
      fail(dead, new IOException("connection reset"));
      waitUntil(() -> !chosenPorts().contains(dead));
      services.put("orders", Arrays.asList(dead));
      waitUntil(() -> chosenPorts().contains(dead));
    }
  }

  @Test
  void processStartsFromTheDiskCacheAndThenFollowsTheNodes() throws InterruptedException {
    services.put("orders", Arrays.asList(1));
    start("loadbalancer.client.name", "ORDERS");
    choose();
    restartWithoutNodes();
    assertEquals(Collections.singleton(1), chosenPorts());
    assertEquals(Arrays.asList("orders"), context.getBean(Discovery.class).getServices());
    services.put("orders", Arrays.asList(2));
    failures.clear();
    waitUntil(() -> chosenPorts().equals(Collections.singleton(2)));
  }

  @Test
  void tornCacheFileIsIgnored() throws IOException {
    DiskCache stored = new DiskCache(cache.toString(), "scope");
    stored.write("a", Json.object("instances", Arrays.asList(Json.object("port", "text"))));
    assertFalse(stored.read("a", json -> json).isNull());
    assertNull(stored.read("a", json -> new Target(json, 0)));
    try (Stream<Path> files = Files.walk(cache)) {
      Files.write(files.filter(Files::isRegularFile).findFirst().get(), new byte[] {'{'});
    }
    assertNull(stored.read("a", json -> json));
  }

  @Test
  void unwritableCacheFailsNoCall() throws IOException {
    services.put("orders", Arrays.asList(1));
    start("ssgovern.cache-dir", Files.createFile(cache.resolve("file")).toString());
    assertEquals(Collections.singleton(1), chosenPorts());
  }

  @Test
  void overlongNameIsKeptOutOfThePoll() {
    start();
    String name = String.join("", Collections.nCopies(513, "x"));
    Discovery discovery = context.getBean(Discovery.class);
    assertThrows(IllegalArgumentException.class, () -> discovery.getInstances(name));
  }

  @Test
  void pollNamesClientThatCannotObey() throws InterruptedException {
    services.put("orders", Arrays.asList(1));
    start();
    waitUntil(() -> !node.features().isEmpty());
    assertEquals(
        Arrays.asList(
            "call",
            "full",
            "keys",
            "lane",
            "marked",
            "marked-2",
            "retries",
            "route",
            "spring-gateway",
            "switch",
            "timeouts"),
        node.features());
    choose();
    waitUntil(() -> node.features().contains("no-retries:LoadBalancerClient"));
    assertTrue(node.features().contains("no-timeouts:LoadBalancerClient"));
  }

  @Test
  void missingInstanceIsBlamedOnItsCause() {
    assertTrue(Balancer.reason("orders", Target.UNKNOWN, "").startsWith("no node has sent"));
    assertTrue(Balancer.reason("a", new Target(new Json(null), 0), "").startsWith("no instance"));
  }
}
