package io.ssgovern.spring.config;

import static io.ssgovern.spring.Fixture.waitUntil;
import static java.util.Arrays.asList;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.FakeNode;
import io.ssgovern.spring.SsGovernAutoConfiguration;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.ApplicationAvailabilityBean;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** Which poll carries the items, and what it reports while the beans refresh. */
@Timeout(120)
class ItemsInPollTest {
  @TempDir Path cache;
  private final FakeNode node = new FakeNode(1, "127.0.0.1", 0);
  private final List<String> versions = new CopyOnWriteArrayList<>(asList("title=1"));
  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();
  private final ConfigurableEnvironment environment = context.getEnvironment();
  private final Map<String, Object> settings = Json.object("spring.application.name", "web");

  /** Each refresh needs a permit to finish. */
  private final Semaphore refreshes = new Semaphore(1000);

  @BeforeEach
  void configure() {
    node.items.put("web.properties", versions);
    settings.put("spring.config.import", "ssgovern:web.properties");
    settings.put("ssgovern.server", "127.0.0.1:" + node.port());
    settings.put("ssgovern.cache-dir", cache.toString());
    settings.putAll(Json.object("ssgovern.port", 80, "ssgovern.drain-pause", "0s"));
    environment.getPropertySources().addFirst(new MapPropertySource("test", settings));
    ConfigurationPropertySources.attach(environment);
    ConfigDataEnvironmentPostProcessor.applyTo(environment);
    context.addApplicationListener(
        event -> {
          if (event instanceof EnvironmentChangeEvent) {
            refreshes.acquireUninterruptibly();
          }
        });
  }

  @AfterEach
  void stop() {
    refreshes.release(1000);
    context.close();
    node.close();
  }

  /** The settings that follow apply only after the items are read, as an item's own would. */
  private void createBeans(Object... later) {
    new ItemLoader(0).load(environment);
    environment.getPropertySources().addFirst(new MapPropertySource("later", Json.object(later)));
    context.register(
        RefreshAutoConfiguration.class,
        ConfigurationPropertiesRebinderAutoConfiguration.class,
        SsGovernAutoConfiguration.class,
        ItemsAutoConfiguration.class);
    context.refresh();
  }

  private void finishStart() {
    context.publishEvent(new ApplicationStartedEvent(new SpringApplication(), null, context, null));
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
  }

  /** Returns the tag that was received, the version in use, and whether a refresh is due. */
  private static String summary(Json state) {
    return state.get("items").list(json -> json).stream()
            .filter(item -> "web.properties".equals(item.text("name")))
            .map(item -> item.text("received") + " " + Json.write(item.get("version")))
            .collect(Collectors.toList())
        + (state.flag("applying") ? " applying" : "");
  }

  private void untilReported(String expected) throws InterruptedException {
    waitUntil(() -> expected.equals(summary(node.state.get("items"))));
  }

  private void untilReportedApart(String expected) throws InterruptedException {
    waitUntil(
        () -> node.polls("items").stream().anyMatch(poll -> expected.equals(summary(poll.body))));
  }

  @Test
  void onePollCarriesTheItemsUnderTheIdOfTheFirstRead() throws InterruptedException {
    createBeans();
    finishStart();
    versions.add("title=2");
    untilReported("[t2 2]");
    assertEquals("2", environment.getProperty("title"));
    assertEquals(1, node.polls("items").size());
    assertEquals(
        node.polls("items").get(0).body.text("id"), node.polls("all").get(0).body.text("id"));
    context.close();
    assertEquals("{\"last_node\":1}", Json.write(node.state));
  }

  /** Regression: after a start during an outage, it served calls with its local defaults. */
  @ParameterizedTest
  @CsvSource({"web.properties,1", "absent.properties,"})
  void registrationWaitsForAnOptionalItem(String name, String title) throws InterruptedException {
    startWithoutOptionalItem(name);
    waitUntil(this::hasRegistered);
    assertEquals(title, environment.getProperty("title"));
  }

  /** Regression: it registered once the item had arrived, and served with its local defaults. */
  @ParameterizedTest
  @ValueSource(strings = {"password=real", "spring.data.redis.host=real"})
  void optionalItemThatNeedsRestartKeepsTheInstanceOut(String content) throws InterruptedException {
    versions.set(0, content);
    context.register(ReadOnce.class, ApplicationAvailabilityBean.class);
    startWithoutOptionalItem("web.properties");
    untilReported("[t1 1]");
    versions.add(content + "\ntitle=2");
    untilReported("[t2 2]");
    assertEquals(
        LivenessState.BROKEN, context.getBean(ApplicationAvailability.class).getLivenessState());
    // Starting the registration again makes it decide at once.
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
    assertFalse(hasRegistered());
  }

  static class ReadOnce {
    @Value("${password:local}")
    String password;
  }

  private boolean hasRegistered() {
    return node.requests.stream().anyMatch(request -> request.startsWith("PUT"));
  }

  private void startWithoutOptionalItem(String name) throws InterruptedException {
    environment.getPropertySources().stream()
        .filter(source -> source.getSource() instanceof ImportSlot)
        .forEach(source -> environment.getPropertySources().remove(source.getName()));
    settings.put("spring.config.import", "optional:ssgovern:" + name);
    ConfigDataEnvironmentPostProcessor.applyTo(environment);
    node.failures.put("POST items", 500);
    node.items.put("absent.properties", new CopyOnWriteArrayList<>());
    createBeans();
    context.getBean(Follower.class).own.awaitReady();
    context.publishEvent(new ApplicationReadyEvent(new SpringApplication(), null, context, null));
    assertFalse(hasRegistered());
    context.publishEvent(new ApplicationStartedEvent(new SpringApplication(), null, context, null));
  }

  @Test
  void versionThatArrivesDuringTheStartWaitsForItsEnd() throws InterruptedException {
    createBeans();
    versions.add("title=2");
    untilReported("[t2 1] applying");
    assertEquals("1", environment.getProperty("title"));
    finishStart();
    untilReported("[t2 2]");
  }

  @Test
  void slowRefreshDelaysNeitherListsNorTheLease() throws InterruptedException {
    createBeans();
    finishStart();
    refreshes.drainPermits();
    versions.add("title=2");
    waitUntil(refreshes::hasQueuedThreads);
    node.services.put("orders", asList(1));
    waitUntil(() -> context.getBean(Follower.class).follow("orders").now().instances.size() == 1);
    versions.add("title=3");
    untilReported("[t3 1] applying");
    assertFalse(node.state.get("lease").isNull());
    refreshes.release();
    untilReported("[t3 2] applying");
    refreshes.release();
    untilReported("[t3 3]");
  }

  @Test
  void versionThatReturnsDuringItsReplacementIsNotConfirmedEarly() throws InterruptedException {
    createBeans();
    finishStart();
    refreshes.drainPermits();
    versions.add("title=2");
    waitUntil(refreshes::hasQueuedThreads);
    versions.remove(1);
    untilReported("[t1 2] applying");
    refreshes.release(2);
    untilReported("[t1 1]");
    assertEquals("1", environment.getProperty("title"));
  }

  @Test
  void problemOfTheItemsStopsNothingElse() throws InterruptedException {
    createBeans();
    finishStart();
    node.script.add(Json.object("items_problem", Json.object("status", 403, "detail", "no")));
    waitUntil(node.script::isEmpty);
    node.awaitPolls("all", 1);
    assertTrue(context.getBean(Follower.class).lease.isPolled());
    versions.add("title=2");
    untilReported("[t2 2]");
  }

  @ParameterizedTest
  @CsvSource({
    "ssgovern.namespace,other",
    "ssgovern.group,other",
    "ssgovern.token,other",
    "ssgovern.server,localhost:PORT",
    "spring.cloud.discovery.enabled,false"
  })
  void itemsKeepTheirOwnPollUnlessTheServicesShareTheirSettings(String name, String value)
      throws InterruptedException {
    createBeans(name, value.replace("PORT", String.valueOf(node.port())));
    finishStart();
    versions.add("title=2");
    untilReportedApart("[t2 2]");
    assertTrue(node.state.get("items").isNull());
    context.close();
    untilReportedApart("[] applying");
  }

  @Test
  void itemsJoinThePollWhenTheNodeIsUpgraded() throws InterruptedException {
    node.failures.put("POST all", 403);
    createBeans();
    finishStart();
    versions.add("title=2");
    untilReportedApart("[t2 2]");
    node.failures.put("POST default", 502);
    node.failures.remove("POST all");
    untilReported("[t2 2]");
    versions.add("title=3");
    untilReported("[t3 3]");
    int apart = node.polls("items").size();
    node.awaitPolls("all", 5);
    assertEquals(apart, node.polls("items").size());
  }

  @Test
  void firstReadOutlastsRefusals() throws Exception {
    node.failures.put("POST items", 503);
    final CompletableFuture<Void> loading =
        CompletableFuture.runAsync(
            () -> new ItemLoader(TimeUnit.HOURS.toNanos(1)).load(environment));
    node.awaitPolls("items", 2);
    node.failures.clear();
    loading.get();
    assertEquals("1", environment.getProperty("title"));
  }

  @Test
  void startThatIsRefusedForTooLongNamesTheCause() {
    node.failures.put("POST items", 503);
    Exception error = assertThrows(IllegalStateException.class, this::createBeans);
    assertTrue(error.getMessage().contains("the nodes are full"), error.getMessage());
  }

  /** The JDK's exception depends on the moment at which the close arrives. */
  @RepeatedTest(50)
  void connectionThatIsClosedUnreadCountsAsRefusal() throws Exception {
    Thread closing;
    try (ServerSocket busy = new ServerSocket(0, 50, InetAddress.getLoopbackAddress())) {
      closing = new Thread(() -> closeAll(busy));
      closing.start();
      settings.put("ssgovern.server", "127.0.0.1:" + busy.getLocalPort());
      Exception error = assertThrows(IllegalStateException.class, this::createBeans);
      assertTrue(error.getMessage().contains("as an overloaded node does"), error.getMessage());
    }
    // The port stays open until its `accept` has returned.
    closing.join();
    Exception error = assertThrows(IllegalStateException.class, this::createBeans);
    assertFalse(error.getMessage().contains("overloaded"), error.getMessage());
  }

  private static void closeAll(ServerSocket listener) {
    try {
      while (true) {
        listener.accept().close();
      }
    } catch (IOException e) {
      assertTrue(listener.isClosed(), e.toString());
    }
  }
}
