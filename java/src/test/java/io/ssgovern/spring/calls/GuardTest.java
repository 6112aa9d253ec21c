package io.ssgovern.spring.calls;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.breakers.BreakerGroup;
import io.ssgovern.spring.breakers.Circuit;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.runtime.FakeRuntime;
import io.ssgovern.spring.threads.Waits;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** What the vectors cannot show: threads, changes of rules, blocks, and Spring's paths. */
@Timeout(120)
class GuardTest {
  private static final String REJECTS = "'wait_s':0,'answer':{'status':429}";
  private static final String BREAKER =
      "'status':['5xx'],'in_a_row':1,'of_at_least':1,'within_s':10,'open_for_s':5,'longest_s':5,"
          + "'probe_calls':1,'probe_every_s':1,'never_more_than':0.5";

  private final FakeRuntime runtime = new FakeRuntime();

  private static Rules rules(String kind, String... rules) {
    String text = "{'" + kind + "':[{" + String.join("},{", rules) + "}]}";
    return new Rules(Json.parse(text.replace('\'', '"')), 0);
  }

  private static Rules rate(int calls) {
    return rules(
        "limits",
        "'at':'callee','rate':{'per_s':1,'calls':" + calls + ",'burst':" + calls + "}," + REJECTS);
  }

  private static Facts facts(String path, String contextPath) {
    Facts.Message request = new Facts.Message("GET", path, "", "", name -> Collections.emptyList());
    return CallContext.factsOf(request.mapped(contextPath), "");
  }

  private static GuardedCall begin(Guard guard) {
    return guard.begin(facts("/", ""));
  }

  /** Returns how many of 8 times 500 tries succeed. */
  private static int inThreads(BooleanSupplier attempt) throws InterruptedException {
    AtomicInteger successes = new AtomicInteger();
    Callable<Object> work =
        () ->
            successes.addAndGet(
                (int) IntStream.range(0, 500).filter(any -> attempt.getAsBoolean()).count());
    ExecutorService threads = Executors.newFixedThreadPool(8);
    threads.invokeAll(Collections.nCopies(8, work));
    threads.shutdown();
    return successes.get();
  }

  @Test
  void threadsShareExactlyOneBurst() throws InterruptedException {
    Guard guard = runtime.guard(Guard.Place.INCOMING, rate(1000));
    assertEquals(1000, inThreads(() -> begin(guard).refusal() == null));
  }

  private Guard keyed(Guard.Place place) {
    String rate = "'rate':{'per_s':60,'calls':1,'burst':1},";
    return runtime.guard(place, rules("limits", "'at':'callee','by':['key:id']," + rate + REJECTS));
  }

  private static boolean passes(Guard guard, Object argument) {
    Facts.Message call =
        Facts.Message.NONE.withArguments(() -> Collections.singletonMap("id", argument));
    return guard.begin(CallContext.factsOf(call, "")).refusal() == null;
  }

  @Test
  void valuesWithoutStableTextShareOneCounter() {
    runtime.keys.addArguments("orders", Collections.singleton("id"));
    Guard guard = keyed(Guard.Place.BLOCK);
    assertTrue(passes(guard, 7L) && !passes(guard, "7") && passes(guard, 8));
    assertTrue(passes(guard, new Object()) && !passes(guard, new Object()) && !passes(guard, null));
  }

  @Test
  void limitWhoseKeyIsNeverSuppliedIsSkipped() {
    Guard guard = keyed(Guard.Place.INCOMING);
    assertEquals(Collections.singletonList("id"), guard.missingKeys());
    assertTrue(begin(guard).refusal() == null && begin(guard).refusal() == null);
  }

  @Test
  void failingKeyNeitherFailsTheRequestNorLogsItsMessage() {
    runtime.keys.addFunction("id", facts -> Long.parseLong("secret"));
    Guard guard = keyed(Guard.Place.INCOMING);
    assertTrue(begin(guard).refusal() == null && begin(guard).refusal() != null);
    assertTrue(runtime.log.get(0).endsWith("threw java.lang.NumberFormatException"));
  }

  @Test
  void usedTokensStayUsedWhenTheRateChanges() throws InterruptedException {
    Guard guard = runtime.guard(Guard.Place.INCOMING, rate(10));
    assertEquals(10, inThreads(() -> begin(guard).refusal() == null));
    guard.configure(rate(25));
    assertEquals(15, inThreads(() -> begin(guard).refusal() == null));
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void waitingThreadsNeverExceedTheConcurrencyAndLeaveNoPlaceTaken(boolean isReactive)
      throws InterruptedException {
    Guard guard =
        runtime.guard(
            Guard.Place.INCOMING, rules("limits", "'at':'callee','concurrency':2,'wait_s':100"));
    AtomicInteger running = new AtomicInteger();
    BooleanSupplier served =
        () -> {
          GuardedCall call = begin(guard);
          if (isReactive) {
            Waits.reactive(call).block();
          } else {
            Waits.block(call);
          }
          boolean fits = running.incrementAndGet() <= 2;
          running.decrementAndGet();
          call.end();
          return fits && call.refusal() == null;
        };
    assertEquals(4000, inThreads(served));
    assertTrue(begin(guard).ticket() == null && begin(guard).ticket() == null);
  }

  @Test
  void repeatedSlashesDoNotHideTheMappedPath() {
    assertEquals("/stock/a", facts("//shop//stock///a", "/shop").message.mappedPath());
  }

  @Test
  void removedLimitReleasesItsQueue() {
    Guard guard =
        runtime.guard(
            Guard.Place.INCOMING, rules("limits", "'at':'callee','concurrency':0,'wait_s':100"));
    GuardedCall call = begin(guard);
    guard.configure(Target.UNKNOWN.rules);
    Waits.block(call);
    assertNull(call.refusal());
  }

  @Test
  void threadThatMustNotWaitIsRejectedAndKeepsNoToken() {
    String paced =
        "'at':'callee','rate':{'per_s':1,'calls':1,'burst':1},'wait_s':1,'answer':{'status':429}";
    Guard guard = runtime.guard(Guard.Place.INCOMING, rules("limits", paced));
    begin(guard);
    GuardedCall hurried = begin(guard);
    hurried.skipWaits();
    assertEquals("limit", hurried.refusal().kind);
    assertNotNull(begin(guard).ticket());
  }

  /** Regression: the last ordinary instance was ejected, and its calls went to a lane's member. */
  @Test
  void membersOfLanesAreNoSpareCapacityForEjection() {
    Guard guard =
        runtime.guard(Guard.Place.OUTGOING, rules("breakers", "'level':'instance'," + BREAKER));
    Callee callee = new Callee(guard);
    BreakerGroup ejection = guard.plan.ofInstances.get(0);
    callee.list(listing("a", "b", "gray1", "gray2", "gray3", "gray4"));
    for (String id : new String[] {"a", "b", "gray1"}) {
      Circuit circuit = ejection.circuit(id);
      circuit.record(circuit.permit(), true, runtime.nowS);
    }
    assertEquals("[a, gray1]", ejection.opened().keySet().toString());
    callee.list(listing("a", "gray1", "gray2", "gray3", "gray4"));
    assertEquals("[gray1]", ejection.opened().keySet().toString());
  }

  /** Instances whose ids begin with "gray" are in that lane. */
  private static Target listing(String... ids) {
    List<Target.Instance> instances = new ArrayList<>();
    for (String id : ids) {
      String lane = id.startsWith("gray") ? "gray" : "";
      instances.add(
          new Target.Instance(id, id, 80, 100, true, "", Collections.singletonMap("lane", lane)));
    }
    return Target.UNKNOWN.with(instances, 0);
  }

  @Test
  void blockIsItsOwnInstanceAndIgnoresTheRulesOfAllServices() throws InterruptedException {
    Guard guard =
        runtime.guard(
            Guard.Place.BLOCK,
            rules("breakers", "'id':'*.breaker#1','level':'service'," + BREAKER));
    begin(guard).end(500, null);
    assertNull(begin(guard).refusal());
    guard.configure(rules("breakers", "'id':'redis.breaker#1','level':'instance'," + BREAKER));
    begin(guard).end(500, null);
    assertEquals("breaker", begin(guard).refusal().kind);
    runtime.nowS += 5;
    assertEquals(1, inThreads(() -> begin(guard).refusal() == null));
    guard.configure(rate(1));
    assertEquals(1, inThreads(() -> begin(guard).refusal() == null));
  }

  @ParameterizedTest
  @CsvSource({
    "/orders,/shop/orders,true",
    "/shop/orders,/shop/orders,true",
    "/orders,/shop/orders;a=1/,true",
    "/orders,/shop/other,false",
    "!/ping,/shop/ping,false"
  })
  void limitFitsEverySpellingThatReachesTheController(
      String pattern, String path, boolean isLimited) {
    String match = "'match':{'values':{'path':['" + pattern + "']}},";
    Guard guard =
        runtime.guard(
            Guard.Place.INCOMING,
            rules("limits", match + "'at':'callee','concurrency':0," + REJECTS));
    assertEquals(isLimited, guard.begin(facts(path, "/shop")).refusal() != null);
  }

  @Test
  void roundRobinKeepsToTheWeights() {
    String instance = "{'healthy':true,'port':1,'id':";
    String text =
        "{'instances':["
            + instance
            + "'a','weight':1},"
            + instance
            + "'b','weight':2}],'rules':{'calls':[{'by':'round-robin'}]}}";
    Target target = new Target(Json.parse(text.replace('\'', '"')), 0);
    Callee callee = new Callee(runtime.guard(Guard.Place.OUTGOING, target.rules));
    Target.Caller caller = new Target.Caller("web", Collections.emptyMap());
    StringBuilder chosen = new StringBuilder();
    while (chosen.length() < 9) {
      Attempts call = new Attempts("orders", null);
      call.begin(target.decide(caller, CallContext.NONE, Facts.Message.NONE, () -> 0), callee, 1);
      chosen.append(call.choose(target).id);
    }
    assertEquals("babbabbab", chosen.toString());
  }

  @Test
  void retryBudgetReturnsAfterItsWindow() {
    Callee callee = new Callee(runtime.guard(Guard.Place.OUTGOING, Target.UNKNOWN.rules));
    for (int retries = 0; retries < 10; retries++) {
      assertTrue(callee.spendRetry(0.2, -5));
    }
    assertFalse(callee.spendRetry(0.2, 4));
    assertTrue(callee.spendRetry(0.2, 5));
  }
}
