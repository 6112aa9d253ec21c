package io.ssgovern.spring.limits;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Blake2b;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.LimitRule;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import org.junit.jupiter.api.Test;

/** Shared limits compute as in the SDK, and keep working without a primary. */
class SharedLimitsTest implements SharedLimits.Primary {
  private final FakeRuntime runtime = new FakeRuntime();
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private final List<Json> sent = new ArrayList<>();
  private final SharedLimits shared = new SharedLimits(this, runtime);

  /** The primary's next answer, or null if it is silent. */
  private Object answer;

  @Override
  public Json ask(List<Object> reports, List<Object> takes) {
    sent.add(Json.parse(Json.write(Json.object("reports", reports, "takes", takes))));
    return answer == null ? null : Json.parse(Json.write(answer));
  }

  @Override
  public void later(double delayS, Runnable task) {
    tasks.add(task);
  }

  private static List<Json> scenes(String kind) throws IOException {
    List<Json> scenes = FakeRuntime.vectors("guards.json").get(kind).list(json -> json);
    assertFalse(scenes.isEmpty());
    return scenes;
  }

  private static String stateOf(Ticket ticket) {
    return ticket == null
        ? "passes"
        : (ticket.isRejection ? "rejected " : "waits ") + Math.round(ticket.waitS * 1000);
  }

  private static Object decisions(boolean... admitted) {
    List<Object> all = new ArrayList<>();
    for (boolean isAdmitted : admitted) {
      all.add(Json.object("admitted", isAdmitted, "used", isAdmitted ? 1 : 5, "asked", 1));
    }
    return Json.object("decisions", all);
  }

  @Test
  void sharesAreUsedAlike() throws IOException {
    for (Json scene : scenes("shares")) {
      ShareBucket bucket = new ShareBucket(new LimitRule(scene.get("rule")));
      for (Json step : scene.get("steps").list(json -> json)) {
        double nowS = step.number("at_s");
        if ("take".equals(step.text("do"))) {
          assertEquals(step.text("state"), stateOf(bucket.take(nowS)), Json.write(step));
          continue;
        }
        assertEquals(Json.write(step.get("report")), Json.write(bucket.report(nowS)));
        if (!bucket.isActive) {
          bucket.onLeft();
        } else if (step.get("grant").isNull()) {
          bucket.onFailure(step.flag("is_final"));
        } else {
          bucket.onGrant(step.get("grant"), nowS, nowS);
        }
      }
    }
  }

  @Test
  void countersAreEstimatedAlike() throws IOException {
    for (Json scene : scenes("counters")) {
      CounterEstimates estimates = new CounterEstimates(new LimitRule(scene.get("rule")));
      for (Json step : scene.get("steps").list(json -> json)) {
        CounterEstimates.Estimate estimate = estimates.of("", step.number("at_s"));
        assertEquals(step.text("certain"), stateOf(estimates.certainRejection(estimate)));
        assertEquals(step.text("alone"), stateOf(estimates.takeAlone(estimate)));
        if (!step.get("answer").isNull()) {
          estimates.onAnswer("", step.get("answer"), step.number("at_s"), step.flag("is_late"));
        }
      }
    }
  }

  @Test
  void keysHaveTheDigestsOfTheSdk() throws IOException {
    Json digests = FakeRuntime.vectors("guards.json").get("digests");
    LimitRule rule = new LimitRule(digests.get("rule"));
    Limiter limiter = shared.limiter(rule);
    for (Json testCase : digests.get("cases").list(json -> json)) {
      Facts.Message request =
          new Facts.Message("", "", "", "", name -> Arrays.asList(testCase.text("user")));
      limiter.take(rule.keyOf(new Facts(request, "", Collections.emptyMap(), "")), runtime.nowS);
      assertEquals(testCase.text("limit"), Blake2b.hex(rule.id, new byte[0]));
    }
    tasks.remove().run();
    assertEquals(
        digests.get("cases").list(testCase -> testCase.text("counter")),
        sent.get(0).get("takes").list(take -> take.text("counter")));
  }

  @Test
  void waitingCallsShareOneRequestAndUsedCounterNeedsNone() throws IOException {
    Limiter limiter = shared.limiter(new LimitRule(scenes("counters").get(0).get("rule")));
    Ticket first = limiter.take("", runtime.nowS);
    final Ticket second = limiter.take("", runtime.nowS);
    answer = decisions(true, false);
    tasks.remove().run();
    assertTrue(first.settled.isDone() && limiter.endWait("", first));
    assertFalse(limiter.endWait("", second));
    assertTrue(limiter.take("", runtime.nowS).isRejection);
    assertEquals(Arrays.asList(1, 0), Arrays.asList(sent.size(), tasks.size()));
  }

  @Test
  void callsDoNotWaitForSilentPrimaryUntilItAnswers() throws IOException {
    Limiter limiter = shared.limiter(new LimitRule(scenes("counters").get(0).get("rule")));
    Ticket first = limiter.take("", runtime.nowS);
    tasks.remove().run();
    assertTrue(first.settled.isDone() && limiter.endWait("", first));
    runtime.nowS += 1;
    assertNull(limiter.take("", runtime.nowS));
    answer = decisions();
    tasks.remove().run();
    assertFalse(limiter.take("", runtime.nowS).settled.isDone());
  }

  @Test
  void idleLimitLeavesAndThenSendsNothing() throws IOException {
    Limiter limiter = shared.limiter(new LimitRule(scenes("shares").get(0).get("rule")));
    assertNull(limiter.take("", runtime.nowS));
    for (; !tasks.isEmpty(); runtime.nowS += 0.1) {
      tasks.remove().run();
    }
    assertTrue(
        sent.get(sent.size() - 1).get("reports").list(report -> report.flag("leaves")).get(0));
  }
}
