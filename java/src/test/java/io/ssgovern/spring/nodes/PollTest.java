package io.ssgovern.spring.nodes;

import static java.util.Arrays.asList;
import static java.util.Collections.singletonList;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.FakeNode;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/** The one poll for services and the lease. ItemsInPollTest adds the items. */
class PollTest extends Fixture {
  private static final String REGISTRATION = "PUT 127.0.0.1:80";

  private void startRegistered(String ttl) throws InterruptedException {
    start("ssgovern.port", 80, "ssgovern.ttl", ttl);
    waitUntil(() -> !node.state.get("lease").isNull() && last(node).body.get("state").isNull());
  }

  private static FakeNode.Poll last(FakeNode of) {
    List<FakeNode.Poll> polls = of.polls("all");
    return polls.get(polls.size() - 1);
  }

  private Follower follower() {
    return context.getBean(Follower.class);
  }

  private List<String> idsOfOrders() {
    return follower().follow("orders").now().instances.stream()
        .map(instance -> instance.id)
        .collect(Collectors.toList());
  }

  @Test
  void atRestOneConnectionCarriesPollsWithoutState() throws InterruptedException {
    startRegistered("1h");
    node.awaitPolls("all", 3);
    final int before = node.polls("all").size();
    requests.clear();
    node.awaitPolls("all", 10);
    List<FakeNode.Poll> polls = node.polls("all").subList(before, before + 10);
    assertEquals(1, polls.stream().map(poll -> poll.clientPort).distinct().count());
    assertEquals(1, polls.stream().map(poll -> Json.write(poll.body)).distinct().count());
    assertEquals("[id, serial]", polls.get(0).body.map(json -> json).keySet().toString());
    assertEquals("wait=5s", polls.get(0).query);
    assertEquals("web", node.state.get("lease").text("service"));
    assertEquals("[]", requests.toString());
  }

  @Test
  void nodeThatHasLostTheStateGetsItAgain() throws InterruptedException {
    startRegistered("1h");
    final double serial = last(node).body.number("serial");
    node.forget();
    waitUntil(() -> !node.state.get("lease").isNull());
    assertTrue(last(node).body.number("serial") > serial);
    assertEquals(1, node.state.number("last_node"));
    assertFalse(follower().isCutOff);
  }

  @Test
  void responseToSupersededPollIsIgnored() throws InterruptedException {
    startRegistered("1h");
    node.release = new CompletableFuture<>();
    node.script.add(Json.object("lease_lost", true));
    waitUntil(node.script::isEmpty);
    follower().follow("orders").ready.join();
    node.release.complete(null);
    node.awaitPolls("all", 5);
    assertEquals(1, sent(REGISTRATION).size());
  }

  @Test
  void closingApplicationLeaves() throws InterruptedException {
    startRegistered("1h");
    context.close();
    assertEquals("{\"last_node\":1}", Json.write(node.state));
  }

  private void sendDelta(String since, String tag, List<Object> instances, String... removed) {
    Map<String, Object> delta = Json.object("service", "orders", "tag", tag, "since", since);
    delta.putAll(Json.object("instances", instances, "removed", asList(removed)));
    node.script.add(Json.object("services", singletonList(delta)));
  }

  @Test
  void deltaIsAppliedInTheNodesOrderAndCachedWhole() throws Exception {
    final String narrow = new String(Character.toChars(0xff21));
    final String wide = new String(Character.toChars(0x1f600));
    services.put("orders", asList(1, 2, 3));
    start();
    Subscription orders = follower().follow("orders");
    orders.ready.join();
    sendDelta(
        orders.tag,
        "scripted",
        asList(
            FakeNode.instance(wide, 6),
            FakeNode.instance(narrow, 5),
            FakeNode.instance("i3", 33),
            FakeNode.instance("a", 4)),
        "i2");
    waitUntil(() -> Json.write(node.state).contains("scripted"));
    assertEquals(asList("a", "i1", "i3", narrow, wide), idsOfOrders());
    assertEquals(33, orders.now().instances.get(2).port);
    Json cached = cached("orders");
    assertEquals(idsOfOrders(), cached.get("instances").list(instance -> instance.text("id")));
    assertEquals("[service, tag, instances]", cached.map(json -> json).keySet().toString());
  }

  private Json cached(String service) throws IOException {
    try (Stream<Path> files = Files.walk(cache)) {
      return files
          .filter(file -> file.toString().endsWith(".json"))
          .map(file -> assertDoesNotThrow(() -> Files.readAllBytes(file)))
          .map(bytes -> Json.parse(new String(bytes, StandardCharsets.UTF_8)))
          .filter(json -> service.equals(json.text("service")))
          .findAny()
          .get();
    }
  }

  @Test
  void deltaOnAnotherListIsNotApplied() throws InterruptedException {
    services.put("orders", asList(1));
    start();
    follower().follow("orders").ready.join();
    sendDelta("another", "scripted", singletonList(FakeNode.instance("a", 4)));
    waitUntil(node.script::isEmpty);
    node.awaitPolls("all", 3);
    assertEquals(asList("i1"), idsOfOrders());
  }

  @ParameterizedTest
  @CsvSource({"15000,10500,5000", "1200,1000,400"})
  void registrarIsDueLaterWhilePollsRenew(long ttlMs, long polledMs, long aloneMs) {
    Lease lease = new Lease(Duration.ofMillis(ttlMs), () -> {});
    // The clock only lowers the result, and by less than this difference.
    final long beganNs = System.nanoTime();
    lease.onRenewed(beganNs);
    final long alone = lease.dueInMs();
    lease.onAnswer(Json.parse("{}"));
    long polled = lease.dueInMs();
    long passedMs = (System.nanoTime() - beganNs) / 1_000_000;
    assertTrue(alone <= aloneMs && alone >= aloneMs - passedMs, alone + " ms");
    assertTrue(polled <= polledMs && polled >= polledMs - passedMs, polled + " ms");
    assertEquals(aloneMs, lease.pollWait().toMillis());
  }

  @Test
  void lostLeaseIsRegisteredAgainAndReturnsToThePoll() throws InterruptedException {
    startRegistered("1h");
    final double serial = last(node).body.number("serial");
    node.script.add(Json.object("lease_lost", true));
    waitUntil(() -> sent(REGISTRATION).size() == 2);
    waitUntil(() -> last(node).body.number("serial") > serial && !node.state.get("lease").isNull());
  }

  @Test
  void leaseIsRenewedByItsOwnRouteIfTheNodeReportsNoRenewal() throws InterruptedException {
    node.renews = false;
    startRegistered("1200ms");
    waitUntil(() -> sent("PUT lease").size() >= 2);
    assertEquals("wait=400ms", last(node).query);
  }

  @Test
  void slowListenerDoesNotCostTheLease() throws InterruptedException {
    startRegistered("1s");
    CompletableFuture<Void> entered = new CompletableFuture<>();
    CompletableFuture<Void> released = new CompletableFuture<>();
    follower()
        .listen(
            target -> {
              if (!target.instances.isEmpty() && entered.complete(null)) {
                released.join();
              }
            });
    services.put("web", asList(1));
    entered.join();
    requests.clear();
    waitUntil(() -> sent("PUT lease").size() >= 2);
    released.complete(null);
  }

  @Test
  void runningApplicationKeepsItsLeaseAndListsWhilePollsAreRefused() throws InterruptedException {
    services.put("orders", asList(1));
    startRegistered("1s");
    follower().follow("orders").ready.join();
    failures.put("POST all", 503);
    waitUntil(() -> !follower().lease.isPolled());
    requests.clear();
    waitUntil(() -> sent("PUT lease").size() >= 2);
    assertEquals(asList("i1"), idsOfOrders());
    failures.put("PUT lease", 404);
    waitUntil(() -> !sent(REGISTRATION).isEmpty());
  }

  @Test
  void readinessIsSentAlthoughPollsRenewTheLease() throws InterruptedException {
    start("ssgovern.port", 80, "ssgovern.ttl", "3s");
    waitUntil(() -> follower().lease.isPolled() && !node.state.get("lease").isNull());
    AvailabilityChangeEvent.publish(context, ReadinessState.REFUSING_TRAFFIC);
    waitUntil(() -> sent(REGISTRATION).toString().contains("\"down\""));
  }

  @Test
  void separateRoutesServeWhileTheJointOneIsForbidden() throws Exception {
    failures.put("POST all", 403);
    services.put("orders", asList(1));
    start("ssgovern.port", 80, "ssgovern.ttl", "1s");
    follower().follow("orders").ready.join();
    assertEquals(asList("i1"), idsOfOrders());
    int probes = node.polls("all").size();
    waitUntil(() -> sent("PUT lease").size() >= 2);
    assertEquals(probes, node.polls("all").size());
    assertEquals("wait=5s", node.polls("default").get(0).query);
    failures.put("POST default", 502);
    failures.remove("POST all");
    waitUntil(() -> !node.state.get("lease").isNull());
  }

  @Test
  void jointRouteIsTriedAgainWithoutAnyFailure() throws InterruptedException {
    failures.put("POST all", 403);
    start();
    failures.clear();
    follower().poll.retryAtNs = System.nanoTime();
    waitUntil(() -> !node.state.isNull());
  }

  @Test
  void applicationLeavesByTheRouteThatItUses() {
    failures.put("POST all", 403);
    start();
    context.close();
    assertTrue(
        node.polls("default").stream()
            .anyMatch(poll -> "[]".equals(Json.write(poll.body.get("services")))));
  }

  @ParameterizedTest
  @CsvSource({"503,limits.polling_programs_max", "502,no node answers"})
  void applicationWithoutCacheRegistersOnlyOnceItsPollIsAnswered(int status, String reason)
      throws InterruptedException {
    failures.put("POST all", status);
    start("ssgovern.port", 80);
    node.awaitPolls("all", 3);
    assertTrue(follower().obstacle().contains(reason), follower().obstacle());
    assertEquals(0, sent("PUT").size());
    failures.clear();
    waitUntil(() -> !sent(REGISTRATION).isEmpty());
  }

  @Test
  void applicationWithCacheRegistersWhilePollsAreRefused() throws InterruptedException {
    start();
    waitUntil(() -> !follower().own.tag.isEmpty());
    context.close();
    context = new AnnotationConfigApplicationContext();
    failures.put("POST all", 503);
    start("ssgovern.port", 80);
    waitUntil(() -> !sent(REGISTRATION).isEmpty());
  }

  @Test
  void rejectedTokenStillFailsTheStart() {
    failures.put("", 401);
    assertThrows(IllegalStateException.class, () -> start("ssgovern.port", 80));
  }

  @Test
  void moveGoesToAnotherNodeAndNamesTheOldOne() throws InterruptedException {
    try (FakeNode second = new FakeNode(2, "127.0.0.1", 0)) {
      start("ssgovern.server", "127.0.0.1:" + node.port() + ",127.0.0.1:" + second.port());
      boolean isAtFirst = second.polls("all").isEmpty();
      FakeNode to = isAtFirst ? second : node;
      (isAtFirst ? node : second).script.add(Json.object("move", true));
      waitUntil(() -> !to.state.isNull());
      assertEquals(isAtFirst ? 1 : 2, to.polls("all").get(0).body.get("state").number("last_node"));
      assertFalse(follower().isCutOff);
      context.close();
    }
  }

  @Test
  void moveAtOneAddressOpensAnotherConnection() throws InterruptedException {
    start();
    waitUntil(() -> last(node).body.get("state").isNull());
    final int before = last(node).clientPort;
    follower().names();
    node.script.add(Json.object("move", true));
    waitUntil(node.script::isEmpty);
    node.awaitPolls("all", 2);
    assertNotEquals(before, last(node).clientPort);
  }
}
