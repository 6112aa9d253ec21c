package io.ssgovern.spring.calls;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.IOException;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** Limits, breakers and balancing decide as in the SDK; see tests/support/guard_vectors.py. */
class GuardVectorsTest {
  private static final double WALL_S = 1_800_000_000;
  private static final Target.Caller WEB =
      new Target.Caller("web", Collections.singletonMap("zone", "east"));

  @TestFactory
  Stream<DynamicTest> callsAndRequestsMeetTheSameStates() throws IOException {
    List<Json> scenes = FakeRuntime.vectors("guards.json").get("guards").list(json -> json);
    assertFalse(scenes.isEmpty());
    return DynamicTest.stream(
        scenes.stream(),
        scene -> "scene " + scenes.indexOf(scene),
        scene -> scene.get("steps").list(json -> json).forEach(new Scene()::play));
  }

  private static final class Scene {
    private final FakeRuntime runtime = new FakeRuntime();
    private final Guard incoming = runtime.guard(Guard.Place.INCOMING, Target.UNKNOWN.rules);
    private final Callee callee =
        new Callee(runtime.guard(Guard.Place.OUTGOING, Target.UNKNOWN.rules));
    private final Map<Double, GuardedCall> guarded = new HashMap<>();
    private final Map<Double, Attempts> calls = new HashMap<>();
    private Target target;

    Scene() {
      runtime.keys.addFunction("who", facts -> facts.message.header("x-user"));
    }

    void play(Json step) {
      runtime.nowS = step.number("at_s");
      runtime.random = step.number("random");
      if ("list".equals(step.text("do"))) {
        target = new Target(step.get("service"), (long) ((WALL_S + runtime.nowS) * 1000));
        incoming.configure(target.rules);
        callee.guard.configure(target.rules);
        callee.list(target);
        return;
      }
      double number = step.number("number");
      String state = next(step, number);
      assertEquals(step.text("state"), state, Json.write(step));
      if (state.matches("over|refused.*")) {
        Runnable end =
            calls.containsKey(number) ? calls.get(number)::end : guarded.get(number)::end;
        end.run();
      }
    }

    private String next(Json step, double number) {
      Facts.Message request = VectorsTest.message(step.get("request"));
      switch (step.text("do")) {
        case "serve":
          guarded.put(number, incoming.begin(CallContext.factsOf(request, "")));
          break;
        case "call":
          calls.put(number, new Attempts("orders", null));
          Target.Decision decision = target.decide(WEB, CallContext.NONE, request, runtime::random);
          guarded.put(number, calls.get(number).begin(decision, callee, 1));
          break;
        case "resume":
          guarded.get(number).resume();
          break;
        case "outcome":
          return report(calls.get(number), step);
        case "end":
          return "over";
        default:
          assertEquals("retry", step.text("do"));
      }
      return stateOf(guarded.get(number), calls.get(number));
    }

    private String stateOf(GuardedCall passing, Attempts call) {
      if (passing.ticket() != null) {
        return "waits " + Math.round(passing.waitS() * 1000);
      } else if (call == null) {
        return passing.refusal() == null ? "admitted" : stateOf(passing.refusal());
      }
      Target.Instance chosen = call.choose(target);
      return chosen == null ? stateOf(call.refusal()) : "to " + chosen.id;
    }

    private static String stateOf(Refusal refusal) {
      Answer answer = refusal.response();
      String asked = answer.headers.getOrDefault("retry-after", "");
      return String.join(
          "|", "refused", refusal.kind, refusal.rule, "" + answer.status, asked, refusal.fallback);
    }

    private static String report(Attempts call, Json step) {
      Map<String, String> headers =
          Collections.singletonMap(Attempts.MARK, Facts.present(step.text("mark")));
      long pauseMs =
          step.get("outcome").value instanceof String
              ? call.failed(step.text("outcome"), true)
              : call.answered((int) step.number("outcome"), headers::get, true);
      String last = call.refusal() == null ? "over" : stateOf(call.refusal());
      return pauseMs == Attempts.NO_RETRY ? last : "pauses " + pauseMs;
    }
  }
}
