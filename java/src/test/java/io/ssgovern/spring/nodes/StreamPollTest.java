package io.ssgovern.spring.nodes;

import static org.assertj.core.api.Assertions.assertThat;

import io.ssgovern.spring.json.Json;
import java.util.Arrays;
import java.util.Collections;
import java.util.Map;
import org.junit.jupiter.api.Test;

class StreamPollTest {
  private static Map<String, Object> followed(String service, String tag) {
    return Json.object("service", service, "applied", tag);
  }

  private static Map<String, Object> state(String feature, String lease, Object... services) {
    Object following = Json.object("features", feature, "services", Arrays.asList(services));
    return Json.object("services", following, "lease", lease);
  }

  @Test
  void laterPollsNameOnlyTheServicesThatHaveChanged() {
    StreamPoll poll = new StreamPoll(null);
    Map<String, Object> first = state("lane", "a", followed("orders", "1"), followed("stock", "1"));
    assertThat(poll.changesTo(first)).isNull();
    poll.sent = first;
    assertThat(poll.changesTo(first)).isEmpty();
    assertThat(poll.changesTo(state("lane", "a", followed("orders", "1"), followed("stock", "2"))))
        .isEqualTo(Json.object("services", Collections.singletonList(followed("stock", "2"))));
  }

  @Test
  void otherChangesNeedTheWholeState() {
    StreamPoll poll = new StreamPoll(null);
    poll.sent = state("lane", "a");
    assertThat(poll.changesTo(state("route", "a"))).isNull();
    assertThat(poll.changesTo(state("lane", "b"))).isNull();
  }
}
