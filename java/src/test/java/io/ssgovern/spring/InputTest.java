package io.ssgovern.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import java.lang.reflect.Parameter;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import reactor.core.publisher.Mono;

/** What the vectors cannot show: Java's own parsing, settings and threads. */
class InputTest {
  @Test
  void anyTextSurvivesJson() {
    String text = "a\"b\\c\n\0é😀/";
    assertEquals(text, Json.parse(Json.write(Json.object("k", text))).text("k"));
    assertEquals("\n/A", Json.parse(" { \"k\" : \"\\n\\/\\u0041\" } ").text("k"));
  }

  @Test
  void parsedValuesAreWrittenAsTheyCame() {
    String text = "{\"a\":[1,0.5,Infinity,null,true],\"b\":{},\"c\":1700000000000}";
    assertEquals(text, Json.write(Json.parse(text)));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {"", "<html>Bad gateway</html>", "{\"a\":", "[1,", "{\"a\":\"\\x\"}", "[,]"})
  void otherAnswersAreRejected(String text) {
    assertThrows(IllegalArgumentException.class, () -> Json.parse(text));
  }

  @Test
  void ruleWithAnUnknownConditionIsSkippedWholeAndReported() {
    String route = "{'routes':[{'id':'r#1','match':{'values':{'body:x':['1']}},'split':[]}]}";
    Rules rules = new Rules(Json.parse(route.replace('\'', '"')), 0);
    assertEquals(Collections.emptyList(), rules.routes);
    assertEquals(Arrays.asList("skipped r#1: the key body:x needs a newer starter"), rules.faults);
  }

  @ParameterizedTest
  @CsvSource({
    "dubbo.endpoints,'[{\"port\":80,\"protocol\":\"tri\"}]',0",
    "dubbo.endpoints,'[{\"port\":81,\"protocol\":\"rest\"}]',0",
    "dubbo.endpoints,'[{\"port\":80,\"protocol\":\"rest\"}]',1",
    "preserved.register.source,SPRING_CLOUD,1",
    "ssg-http,true,1"
  })
  void dubbosInstanceIsSkippedUnlessItServesHttp(String label, String value, int expected) {
    Object labels = Json.object("dubbo.metadata.revision", "1", label, value);
    Object service =
        Json.object(
            "instances", Arrays.asList(Json.object("port", 80, "weight", 1, "labels", labels)));
    Target target = new Target(Json.parse(Json.write(service)), 0);
    assertEquals(expected, target.instances.size());
    assertEquals(expected == 0, Balancer.reason("stock", target, "").contains("ssg-http=true"));
  }

  @Test
  void headersThatServersDecodeAsLatin1AreReadAsUtf8() {
    String sent = new String("张三".getBytes(StandardCharsets.UTF_8), StandardCharsets.ISO_8859_1);
    Facts.Message request = new Facts.Message("", "", "", "", name -> Arrays.asList(sent, "b"));
    assertEquals("张三,b", request.header("x-user"));
  }

  @Test
  void longBaggageLosesMembersAndKeepsTheLane() {
    CallContext context =
        new CallContext("gray", "a=1,b=" + String.join("", Collections.nCopies(8180, "x")), true);
    assertEquals("ssg.lane=gray,a=1", context.baggageWith(null));
  }

  @Test
  void settingsHaveNoEmptyDefaultWhichBoot270Rejects() {
    for (Parameter parameter : SsGovernProperties.class.getConstructors()[0].getParameters()) {
      DefaultValue given = parameter.getAnnotation(DefaultValue.class);
      assertFalse(given != null && given.value().length == 0, parameter.getName());
    }
    SsGovernProperties defaults = new Binder().bindOrCreate("ssgovern", SsGovernProperties.class);
    assertEquals(Collections.emptyMap(), defaults.metadata());
  }

  @Test
  void rejectionForLackOfTlsNamesTheSetting() {
    assertTrue(Nodes.advice(400, "this port speaks TLS: use https://").contains("ssgovern.tls-ca"));
    assertEquals("", Nodes.advice(400, "the weight is negative"));
  }

  @Test
  void theLaneFollowsReactorToOtherThreadsAndEndsWithItsBlock() {
    Mono<String> later =
        Mono.delay(Duration.ofMillis(1))
            .then(Mono.deferContextual(view -> Mono.just(Lanes.current(view))));
    assertEquals("gray", Lanes.in("gray", later::block));
    assertEquals("", later.block());
  }
}
