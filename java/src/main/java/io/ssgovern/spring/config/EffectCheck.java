package io.ssgovern.spring.config;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfigurationPackages;
import org.springframework.boot.context.properties.BoundConfigurationProperties;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.PropertySource;
import org.springframework.util.ReflectionUtils;

/**
 * Decides which changed properties are known to have taken effect.
 *
 * <p>Spring also binds a library's properties again, but what the library has built from them
 * stays. So a property is in doubt unless a reader is known to follow it.
 */
final class EffectCheck {
  private static final String LEVELS = "logging\\.level\\..+";
  private static final String GATEWAY =
      "org.springframework.cloud.gateway.config.GatewayProperties";

  /** Spring reads many of these directly from the environment, and only once. */
  private static final String OF_SPRING = "(spring|management|logging)\\..+";

  private final ConfigurableListableBeanFactory beans;
  private final BindingPoints bindings;
  private final String rebuilt;

  EffectCheck(ConfigurableListableBeanFactory beans, BindingPoints bindings, boolean hasRoutes) {
    this.beans = beans;
    this.bindings = bindings;
    // Each version of the gateway binds only one of its two prefixes.
    String migrated = LegacyRoutes.ARE_MIGRATED ? "|" + Pattern.quote(LegacyRoutes.OLD) : "";
    rebuilt =
        bindings.prefixed.stream()
            .filter(prefixed -> hasRoutes && GATEWAY.equals(prefixed.type.getName()))
            .map(
                prefixed ->
                    "|(" + prefixed.prefix + "[.](routes|default-filters)" + migrated + ")(\\[.+)?")
            .reduce(LEVELS, String::concat);
  }

  /** Returns the changed properties whose old values may still be in use. */
  Set<String> inDoubt(EnvironmentDiff change) {
    Set<String> doubted = new TreeSet<>();
    Set<String> unbound = new TreeSet<>();
    List<String> expressions = new ArrayList<>();
    bindings.injected.forEach(injected -> expressions.add(injected.expression));
    for (String key : change.keys) {
      if (key.matches(rebuilt) || key.startsWith("spring.config.activate.")) {
        continue;
      }
      if (isBound(key, prefixed -> !follows(prefixed))) {
        doubted.add(key);
      } else if (!isBound(key, this::follows)) {
        (key.matches(OF_SPRING) ? doubted : unbound).add(key);
      }
    }
    // A property in a placeholder is judged by the @Value or the property that has the placeholder.
    for (ConfigurableEnvironment state : Arrays.asList(change.before, change.after)) {
      Set<ConfigurationPropertyName> used = placeholders(state, expressions, change.keys);
      unbound.removeIf(key -> used.contains(nameOf(key)));
    }
    doubted.addAll(unbound);
    return doubted;
  }

  /** Returns the properties in doubt that Spring or a bean is known to have read at the start. */
  Set<String> readAtStart(EnvironmentDiff change) {
    Set<String> keys = inDoubt(change);
    keys.removeIf(key -> !key.matches(OF_SPRING) && !isBound(key, prefixed -> !follows(prefixed)));
    return keys;
  }

  private boolean isBound(String key, Predicate<BindingPoints.Prefixed> kind) {
    BoundConfigurationProperties bound =
        beans.getBeanProvider(BoundConfigurationProperties.class).getIfUnique();
    return bound != null
        && bound.get(nameOf(key)) != null
        && bindings.prefixed.stream()
            .anyMatch(
                prefixed -> EnvironmentDiff.isUnder(prefixed.prefix, key) && kind.test(prefixed));
  }

  /** Whether a refresh reaches the code that uses a bean's properties. */
  private boolean follows(BindingPoints.Prefixed bean) {
    boolean isOwn =
        AutoConfigurationPackages.has(beans)
            && AutoConfigurationPackages.get(beans).stream()
                .anyMatch(packageName -> bean.type.getName().startsWith(packageName + "."));
    return (isOwn || isRecreated(bean.name))
        && Stream.of(beans.getDependentBeans(BindingPoints.publicName(bean.name)))
            .allMatch(dependent -> isRecreated(dependent) || keeps(dependent, bean.type));
  }

  private boolean isRecreated(String name) {
    return beans.containsBeanDefinition(name)
        && BindingPoints.REFRESH_SCOPE.equals(beans.getBeanDefinition(name).getScope());
  }

  /** A bean without a field for the properties has copied them, as a configuration class does. */
  private boolean keeps(String name, Class<?> properties) {
    Class<?> type = beans.containsBean(name) ? beans.getType(name, false) : null;
    return type != null
        && beans.findAnnotationOnBean(name, Configuration.class, false) == null
        && ReflectionUtils.findField(type, null, properties) != null;
  }

  /** Returns the properties to which some expressions, or the values of some keys, refer. */
  private static Set<ConfigurationPropertyName> placeholders(
      ConfigurableEnvironment environment, List<String> expressions, Set<String> keys) {
    Set<ConfigurationPropertyName> names = new HashSet<>();
    ConfigurableEnvironment watched = ImportedItems.copyOf(environment);
    PropertySource<Object> recorder =
        new PropertySource<Object>("ssgovern placeholders") {
          @Override
          public Object getProperty(String name) {
            names.add(nameOf(name));
            return null;
          }
        };
    watched.getPropertySources().addFirst(recorder);
    Stream.concat(expressions.stream(), keys.stream().map(key -> written(environment, key)))
        .forEach(text -> EnvironmentDiff.resolved(watched, text));
    return names;
  }

  /** Returns the changes in items that a variable, an argument or a file outranks. */
  static Set<String> overridden(EnvironmentDiff change) {
    EnvironmentDiff ofItems = new EnvironmentDiff(itemsOf(change.before), itemsOf(change.after));
    Set<String> keys = new TreeSet<>(ofItems.keys);
    keys.removeAll(ofItems.removed);
    keys.removeIf(key -> written(ofItems.after, key).equals(written(change.after, key)));
    return keys;
  }

  private static ConfigurableEnvironment itemsOf(ConfigurableEnvironment environment) {
    ConfigurableEnvironment copy = ImportedItems.copyOf(environment);
    environment.getPropertySources().stream()
        .filter(source -> !ImportedItems.isDocument(source))
        .forEach(source -> copy.getPropertySources().remove(source.getName()));
    return ImportedItems.copyOf(copy);
  }

  /** Returns a property's value with its placeholders. */
  private static String written(ConfigurableEnvironment environment, String key) {
    return environment.getPropertySources().stream()
        .map(source -> source.getProperty(key))
        .filter(Objects::nonNull)
        .findFirst()
        .map(String::valueOf)
        .orElse("");
  }

  private static ConfigurationPropertyName nameOf(String key) {
    return ConfigurationPropertyName.adapt(key, '.');
  }
}
