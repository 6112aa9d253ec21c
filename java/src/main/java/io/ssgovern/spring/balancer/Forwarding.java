package io.ssgovern.spring.balancer;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Membership;
import io.ssgovern.spring.rules.Facts;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.function.BiFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.http.HttpHeaders;

/** Rewrites the headers in which a request describes itself, because gateways forward them all. */
public final class Forwarding {
  private static final List<String> REPLACED =
      Arrays.asList("baggage", "service-lane", "ssg-caller", "ssg-labels", Membership.HEADER);

  private Forwarding() {}

  /** Returns a request's headers with those of the balancer in place of its own. */
  public static HttpHeaders headersFor(Endpoint chosen, HttpHeaders own) {
    HttpHeaders headers =
        rewritten(
            own,
            (name, values) ->
                REPLACED.contains(name.toLowerCase(Locale.ROOT))
                    ? Collections.emptyList()
                    : values);
    Endpoint.headersOf(chosen).forEach(headers::set);
    return headers;
  }

  /** Returns the values of a header without any claim of a lane or a caller. */
  public static List<String> withoutClaims(String name, List<String> values) {
    if (!"baggage".equalsIgnoreCase(name)) {
      return REPLACED.contains(name.toLowerCase(Locale.ROOT)) ? Collections.emptyList() : values;
    }
    String others =
        Stream.of(String.join(",", values).split(","))
            .filter(member -> !namesLane(member.split("=", 2)[0]))
            .collect(Collectors.joining(","));
    return others.isEmpty() ? Collections.emptyList() : Collections.singletonList(others);
  }

  /** In any spelling, because a tracing library further on may decode or lower a baggage's key. */
  public static boolean namesLane(String key) {
    return CallContext.LANE_MEMBER.equalsIgnoreCase(Facts.unquote(key.replace('+', ' ')).trim());
  }

  /** HttpHeaders.remove differs between Spring 6 and 7, so headers are written anew. */
  public static HttpHeaders rewritten(
      HttpHeaders headers, BiFunction<String, List<String>, List<String>> change) {
    HttpHeaders result = new HttpHeaders();
    headers.forEach(
        (name, values) ->
            change.apply(name, new ArrayList<>(values)).forEach(value -> result.add(name, value)));
    return result;
  }
}
