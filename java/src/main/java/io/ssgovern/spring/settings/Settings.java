package io.ssgovern.spring.settings;

import io.ssgovern.spring.SsGovernProperties;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.core.env.Environment;

/** Reads settings from Spring's environment, also before any bean exists. */
public final class Settings {
  public static final String AUTO_SETUP = "ssgovern.auto-setup";

  /** The settings under {@code ssgovern.report}. */
  public static final List<String> OF_REPORTS =
      Collections.unmodifiableList(
          Arrays.asList(
              "enabled",
              "interval",
              "trace-share",
              "log-level",
              "log-share",
              "samples",
              "statements"));

  /** The settings under {@code ssgovern.failures}. */
  public static final List<String> OF_FAILURES =
      Collections.unmodifiableList(Arrays.asList("enabled", "record", "ignore", "results"));

  private Settings() {}

  /** Whether the starter is the application's registry and load balancer. */
  public static boolean isEnabled(Environment environment) {
    Binder binder = Binder.get(environment);
    return binder.bind("ssgovern.enabled", Boolean.class).orElse(true)
        && binder.bind("spring.cloud.discovery.enabled", Boolean.class).orElse(true);
  }

  /** Whether the starter is enabled, and the application has not turned a part of it off. */
  public static boolean isOn(Environment environment, String part) {
    return isEnabled(environment) && Binder.get(environment).bind(part, Boolean.class).orElse(true);
  }

  /** Returns a setting in any of Spring's spellings, or an empty text. */
  public static String text(Environment environment, String property) {
    return Binder.get(environment).bind(property, String.class).orElse("");
  }

  /** In any of Spring's spellings, as a value, a list or a map. */
  public static boolean isSet(Environment environment, String property) {
    return !namesUnder(environment, property).isEmpty();
  }

  /** Returns the names of a property and of the properties below it, if they are set. */
  public static List<String> namesUnder(Environment environment, String property) {
    ConfigurationPropertyName name = ConfigurationPropertyName.of(property);
    List<String> found = new ArrayList<>();
    for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
      if (source.getConfigurationProperty(name) != null) {
        found.add(property);
      }
      if (source instanceof IterableConfigurationPropertySource) {
        ((IterableConfigurationPropertySource) source)
            .stream()
                .filter(name::isAncestorOf)
                .forEach(descendant -> found.add(descendant.toString()));
      }
    }
    return found;
  }

  /** Returns the labels of this process: its metadata, version and zone. */
  public static Map<String, String> labelsOf(SsGovernProperties settings, Environment environment) {
    Map<String, String> labels = new HashMap<>(settings.metadata());
    // Applications that come from Nacos or Eureka have their version and zone in the metadata.
    String version = settings.version() == null ? labels.get("version") : settings.version();
    labels.put("version", or(version, environment, "spring.application.version"));
    labels.compute("zone", (name, old) -> settings.zone().isEmpty() ? old : settings.zone());
    labels.values().removeIf(String::isEmpty);
    return labels;
  }

  public static String or(String own, Environment environment, String property) {
    return own == null ? environment.getProperty(property, "") : own;
  }
}
