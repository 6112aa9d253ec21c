package io.ssgovern.spring.calls;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.rules.Rules;
import io.ssgovern.spring.rules.Sticky;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.IOException;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.function.DoubleSupplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** The starter decides as the SDK's core does; tests/support/call_vectors.py describes the file. */
class VectorsTest {
  private static Json vectors() throws IOException {
    return FakeRuntime.vectors("calls.json");
  }

  @Test
  void stickyKeysFallOnTheSamePoints() throws IOException {
    List<List<Json>> rows = vectors().get("sticky_points").list(row -> row.list(json -> json));
    assertFalse(rows.isEmpty());
    for (List<Json> row : rows) {
      assertEquals(row.get(2).value, Sticky.point(row.get(1).text(), row.get(0).text()));
    }
  }

  @TestFactory
  Stream<DynamicTest> callsAreDecidedAlike() throws IOException {
    List<Json> scenes = vectors().get("scenes").list(json -> json);
    assertFalse(scenes.isEmpty());
    return DynamicTest.stream(
        scenes.stream(), scene -> scene.get("service").text("tag"), VectorsTest::play);
  }

  @TestFactory
  Stream<DynamicTest> theSameAttemptsAreRetried() throws IOException {
    List<Json> scenes = vectors().get("retries").list(json -> json);
    assertFalse(scenes.isEmpty());
    return DynamicTest.stream(
        scenes.stream(), scene -> scene.get("service").text("tag"), VectorsTest::retry);
  }

  private static void retry(Json scene) {
    Target target = new Target(scene.get("service"), 0);
    Target.Caller caller = new Target.Caller(scene.text("caller"), Collections.emptyMap());
    FakeRuntime runtime = new FakeRuntime();
    Callee callee = new Callee(runtime.guard(Guard.Place.OUTGOING, target.rules));
    for (Json testCase : scene.get("cases").list(json -> json)) {
      DoubleSupplier random = () -> testCase.number("random");
      CallContext context = target.admit(caller, message(testCase.get("served")), random);
      Attempts call = new Attempts("orders", null);
      runtime.random = testCase.number("random");
      Target.Decision decision =
          target.decide(caller, context, message(testCase.get("call")), random);
      call.begin(decision, callee, context.attempt);
      String name = Json.write(testCase);
      for (Json attempt : testCase.get("attempts").list(json -> json)) {
        assertEquals(attempt.text("chosen"), call.choose(target).id, name);
        assertEquals(attempt.get("headers").map(Json::text), call.headers(), name);
        runtime.nowS += attempt.number("took_s");
        Object outcome = attempt.get("outcome").value;
        boolean hasBody = testCase.flag("has_body");
        Map<String, String> headers =
            Collections.singletonMap("retry-after", attempt.text("retry_after"));
        long pauseMs =
            outcome instanceof String
                ? call.failed((String) outcome, hasBody)
                : call.answered((int) attempt.number("outcome"), headers::get, hasBody);
        boolean isLast = attempt.get("pause_ms").isNull();
        assertEquals(isLast ? Attempts.NO_RETRY : (long) attempt.number("pause_ms"), pauseMs, name);
        runtime.nowS += Math.max(0, pauseMs) / 1000.0;
      }
      call.end();
    }
  }

  private static void play(Json scene) {
    Target first = new Target(scene.get("service"), 0);
    assertEquals(Collections.emptyList(), first.rules.faults);
    Target.Caller caller =
        new Target.Caller(scene.text("caller"), scene.get("labels").map(Json::text));
    for (Json testCase : scene.get("cases").list(json -> json)) {
      Target target = first.at((long) testCase.number("now_ms"));
      DoubleSupplier random = () -> testCase.number("random");
      CallContext context =
          testCase.get("served").isNull()
              ? CallContext.NONE
              : target.admit(caller, message(testCase.get("served")), random);
      check(testCase, target.decide(caller, context, message(testCase.get("call")), random));
    }
  }

  private static void check(Json vector, Target.Decision decision) {
    Json expected = vector.get("expected");
    String name = Json.write(vector);
    assertEquals(expected.text("lane"), decision.lane, name);
    Refusal refusal = decision.refusal;
    if (!expected.get("refusal").isNull()) {
      assertEquals(expected.text("refusal"), refusal == null ? null : refusal.kind, name);
      assertEquals(expected.text("rule"), refusal.rule, name);
      Double status = refusal.answer == null ? null : Double.valueOf(refusal.answer.status);
      assertEquals(expected.get("status").value, status, name);
      return;
    }
    assertNull(refusal, name);
    List<Target.Instance> allowed = decision.instances();
    List<String> ids =
        allowed.stream().map(instance -> instance.id).sorted().collect(Collectors.toList());
    assertEquals(expected.get("instances").list(Json::text), ids, name);
    String chosen =
        Rules.byWeight(allowed, instance -> instance.weight, vector.number("random")).id;
    assertEquals(expected.text("chosen"), chosen, name);
    assertEquals(expected.get("headers").map(Json::text), decision.headers, name);
  }

  static Facts.Message message(Json request) {
    Map<String, List<String>> headers =
        request.get("headers").map(value -> Arrays.asList(value.text()));
    return new Facts.Message(
        request.text("method"),
        request.text("path"),
        request.text("query"),
        request.text("ip"),
        name -> headers.getOrDefault(name, Collections.emptyList()));
  }
}
