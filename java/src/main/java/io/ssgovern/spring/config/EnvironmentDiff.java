package io.ssgovern.spring.config;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.env.RandomValuePropertySource;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.PropertySource;

/** The difference between two environments, including what changes through a placeholder. */
final class EnvironmentDiff {
  final ConfigurableEnvironment before;
  final ConfigurableEnvironment after;

  /** The properties that are new, changed or gone. */
  final Set<String> keys = new TreeSet<>();

  /** The properties that are gone. */
  final Set<String> removed = new TreeSet<>();

  private final ConfigurableEnvironment steadyBefore;
  private final ConfigurableEnvironment steadyAfter;

  EnvironmentDiff(ConfigurableEnvironment before, ConfigurableEnvironment after) {
    this.before = before;
    this.after = after;
    steadyBefore = withoutRandom(before);
    steadyAfter = withoutRandom(after);
    Map<String, String> old = valuesOf(before, key -> true);
    Map<String, String> now = valuesOf(after, key -> true);
    keys.addAll(old.keySet());
    keys.addAll(now.keySet());
    keys.removeIf(name -> Objects.equals(old.get(name), now.get(name)));
    keys.stream().filter(name -> !now.containsKey(name)).forEach(removed::add);
  }

  static boolean isUnder(ConfigurationPropertyName prefix, String key) {
    ConfigurationPropertyName name = ConfigurationPropertyName.adapt(key, '.');
    return prefix.equals(name) || prefix.isAncestorOf(name);
  }

  boolean touches(ConfigurationPropertyName prefix) {
    return keys.stream().anyMatch(key -> isUnder(prefix, key));
  }

  /** Whether a text with placeholders resolves differently. */
  boolean affects(String text) {
    return !resolved(steadyBefore, text).equals(resolved(steadyAfter, text));
  }

  private static ConfigurableEnvironment withoutRandom(ConfigurableEnvironment environment) {
    ConfigurableEnvironment copy = ImportedItems.copyOf(environment);
    copy.getPropertySources().remove(RandomValuePropertySource.RANDOM_PROPERTY_SOURCE_NAME);
    copy.setIgnoreUnresolvableNestedPlaceholders(true);
    return copy;
  }

  /** Returns some properties with their placeholders resolved, except for the random ones. */
  static Map<String, String> valuesOf(ConfigurableEnvironment original, Predicate<String> keys) {
    ConfigurableEnvironment environment = withoutRandom(original);
    Map<String, String> found = new HashMap<>();
    for (PropertySource<?> source : environment.getPropertySources()) {
      if (source instanceof EnumerablePropertySource) {
        for (String key : ((EnumerablePropertySource<?>) source).getPropertyNames()) {
          if (keys.test(key)) {
            found.computeIfAbsent(key, any -> valueOf(environment, key, source));
          }
        }
      }
    }
    return found;
  }

  /** A stronger source may have the property in another spelling, as a variable does. */
  private static String valueOf(
      ConfigurableEnvironment environment, String key, PropertySource<?> source) {
    boolean isPlain = key.matches("[\\w.\\[\\]-]+");
    return resolved(
        environment, isPlain ? "${" + key + "}" : String.valueOf(source.getProperty(key)));
  }

  static String resolved(ConfigurableEnvironment environment, String text) {
    try {
      return environment.resolvePlaceholders(text);
    } catch (RuntimeException circular) {
      // Only a bean that uses the property makes this a fault, which the dry run finds.
      return text;
    }
  }
}
