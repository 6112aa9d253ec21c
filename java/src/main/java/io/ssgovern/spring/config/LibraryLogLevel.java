package io.ssgovern.spring.config;

import java.util.Collections;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** Keeps the WebSocket library from logging the token and secret items, as it does at TRACE. */
final class LibraryLogLevel {
  private static final String LEVEL = "logging.level.io.ssgovern.shaded.websocket";

  private LibraryLogLevel() {}

  /** Must be called before Spring Boot applies the levels of loggers. */
  static void addDefault(ConfigurableEnvironment environment) {
    environment
        .getPropertySources()
        .addLast(
            new MapPropertySource("ssGovernLogLevel", Collections.singletonMap(LEVEL, "INFO")));
  }
}
