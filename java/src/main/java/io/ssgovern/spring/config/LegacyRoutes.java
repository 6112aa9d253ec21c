package io.ssgovern.spring.config;

import java.util.ArrayList;
import java.util.Map;
import org.springframework.core.env.PropertySource;
import org.springframework.util.ClassUtils;

/**
 * A reactive gateway's routes under the prefix that Spring Cloud Gateway 4.3 has replaced.
 *
 * <p>That version copies them to the new prefix, but only at the start, and into a stronger source.
 * So each document gets the new names itself, and a refresh removes the gateway's copy.
 */
final class LegacyRoutes {
  static final String OLD = "spring.cloud.gateway.routes";

  /** Whether the gateway obeys the old prefix at its start, although it binds only the new one. */
  static final boolean ARE_MIGRATED =
      ClassUtils.isPresent(
              "org.springframework.cloud.gateway.config."
                  + "GatewayServerWebfluxPropertiesMigrationListener",
              null)
          && ClassUtils.isPresent(
              "org.springframework.boot.context.properties.migrator.PropertiesMigrationListener",
              null);

  private static final String NEW = "spring.cloud.gateway.server.webflux.routes";

  private LegacyRoutes() {}

  static void translate(Map<String, Object> properties) {
    for (String key : new ArrayList<>(properties.keySet())) {
      if (ARE_MIGRATED && key.startsWith(OLD)) {
        properties.put(NEW + key.substring(OLD.length()), properties.get(key));
      }
    }
  }

  /** Whether a source is the gateway's copy of one whose name starts with a text. */
  static boolean isCopyOf(String name, PropertySource<?> source) {
    return source.getName().startsWith("migrategatewayfluxroutes-" + name);
  }
}
