package io.ssgovern.spring.config;

import io.ssgovern.spring.settings.SpringDefaults;
import java.util.Set;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.context.properties.ConfigurationPropertiesBeans;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;

/**
 * Binds the beans in Spring's own refreshes, as {@link Rebinder} does for imported items. Those are
 * {@code /actuator/refresh} and each refresh through Spring Cloud Config's client.
 *
 * <p>It binds every bean, as Spring does, but resets only the properties that were removed.
 */
public class InPlaceRebinder extends ConfigurationPropertiesRebinder {
  private final ConfigurableListableBeanFactory beans;
  private final ConfigurableEnvironment environment;

  /** The sources at the last refresh, which replaces a source instead of changing it. */
  private ConfigurableEnvironment last;

  private BindingPoints bindings;
  private RemovedProperties removals;

  InPlaceRebinder(ConfigurationPropertiesBeans bound, ConfigurableApplicationContext context) {
    super(bound);
    beans = context.getBeanFactory();
    environment = context.getEnvironment();
    last = ImportedItems.copyOf(environment);
  }

  @Override
  public synchronized void rebind() {
    ConfigurableEnvironment before = last;
    last = ImportedItems.copyOf(environment);
    if (last.getPropertySources().remove(SpringDefaults.NEVER_REFRESHABLE) != null) {
      // Rebinder has bound the beans already.
      return;
    }
    EnvironmentDiff change = new EnvironmentDiff(before, last);
    bindings().prefixed.forEach(prefixed -> removals.apply(prefixed, change));
    super.rebind();
    if (!problem().isEmpty()) {
      LogFactory.getLog(getClass()).warn("the application has refreshed, but " + problem());
    }
  }

  @Override
  public synchronized boolean rebind(String name) {
    if (!beans.containsSingleton(name) || !getBeanNames().contains(name)) {
      // Spring also binds the beans of a bootstrap context.
      return super.rebind(name);
    }
    if (bindings().prefixed.stream()
        .anyMatch(prefixed -> prefixed.isFixed && prefixed.name.equals(name))) {
      return false;
    }
    try {
      Rebinder.initializeAgain(beans, name);
      return true;
    } catch (RuntimeException e) {
      // Spring's health indicator for refreshes reads these.
      getErrors().put(name, e);
      throw e;
    }
  }

  /** Names the removed properties that a bean still has, or returns an empty text. */
  public synchronized String problem() {
    Set<String> kept = removals == null ? null : removals.kept(environment);
    return kept == null || kept.isEmpty()
        ? ""
        : "it needs a restart to apply the removal of " + String.join(", ", kept);
  }

  private BindingPoints bindings() {
    if (bindings == null) {
      bindings = new BindingPoints(beans, environment);
      removals = new RemovedProperties(beans, new DryRun(beans, bindings));
    }
    return bindings;
  }
}
