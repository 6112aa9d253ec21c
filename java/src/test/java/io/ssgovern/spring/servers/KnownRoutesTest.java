package io.ssgovern.spring.servers;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Regression: a refused request was counted under its raw path. */
class KnownRoutesTest {
  @Test
  void pathsGetTheirMostSpecificRoute() {
    KnownRoutes known = new KnownRoutes();
    Stream.of("/users/**", "/users/{name}/info", "/users/me/info", "/a/**/b/**", null)
        .forEach(known::add);
    assertEquals("/users/{name}/info", known.find("/users/100%/info"));
    assertEquals("/users/me/info", known.find("/users/me/info"));
    assertEquals("/users/**", known.find("/users/ann"));
    assertNull(known.find("/orders"));
  }
}
