package io.ssgovern.spring.actuator;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.search.RequiredSearch;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Settings;
import java.io.IOException;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Arrays;
import java.util.Collections;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;

/** What Spring's tools see of the starter. The endpoint runs with a real Actuator in compat. */
class ActuatorTest extends Fixture {
  private void publish(Object... limits) {
    Map<String, Object> own =
        Json.object("service", "web", "own", true, "tag", "scripted" + limits.length);
    own.put("rules", Json.object("limits", Arrays.asList(limits)));
    node.script.add(Json.object("services", Collections.singletonList(own)));
  }

  @Test
  void limitsHaveMetersWhileTheyAreInForce() throws InterruptedException {
    start();
    Follower follower = context.getBean(Follower.class);
    MeterRegistry registry = new SimpleMeterRegistry();
    new RuleMeters(follower).bindTo(registry);
    Object rate = Json.object("calls", 1, "burst", 1, "per_s", 86_400);
    Object answer = Json.object("status", 429, "headers", Json.object(), "body", "");
    publish(
        Json.object(
            "id", "web.limit#1", "at", "callee", "rate", rate, "wait_s", 0, "answer", answer));
    waitUntil(() -> registry.getMeters().size() == 2);
    for (int calls = 0; calls < 3; calls++) {
      follower.own.callee().guard.begin(CallContext.factsOf(Facts.Message.NONE, "")).end(200, null);
    }
    RequiredSearch calls =
        registry
            .get("ssgovern.limit.calls")
            .tags("service", "web", "side", "incoming", "rule", "web.limit#1");
    assertEquals(2, calls.tag("outcome", "refused").functionCounter().count());
    publish();
    waitUntil(() -> registry.getMeters().isEmpty());
  }

  @Test
  void everyPropertyIsDescribedForIdes() throws IOException {
    byte[] file =
        Files.readAllBytes(Paths.get("target/classes/META-INF/spring-configuration-metadata.json"));
    Set<String> described = new TreeSet<>();
    for (Json property :
        Json.parse(new String(file, StandardCharsets.UTF_8)).get("properties").list(any -> any)) {
      assertFalse(property.text("description").isEmpty(), property.text("name"));
      described.add(property.text("name"));
    }
    Set<String> expected = new TreeSet<>();
    Settings.OF_REPORTS.forEach(name -> expected.add("ssgovern.report." + name));
    Settings.OF_FAILURES.forEach(name -> expected.add("ssgovern.failures." + name));
    for (Field field : SsGovernProperties.class.getDeclaredFields()) {
      expected.add(
          "ssgovern." + field.getName().replaceAll("[A-Z]", "-$0").toLowerCase(Locale.ROOT));
    }
    described.removeIf(name -> name.startsWith("management."));
    assertEquals(expected, described);
  }
}
