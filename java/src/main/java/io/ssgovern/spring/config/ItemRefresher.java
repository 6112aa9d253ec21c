package io.ssgovern.spring.config;

import io.ssgovern.spring.gateways.GatewayRoutes;
import io.ssgovern.spring.internals.StaticFields;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggerConfiguration;
import org.springframework.boot.logging.LoggerGroup;
import org.springframework.boot.logging.LoggerGroups;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.cloud.context.scope.refresh.RefreshScope;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;

/**
 * Gives new versions of the items to the beans.
 *
 * <p>Invariant: the application uses all of the versions or none. They get a dry run first, and are
 * taken back if a bean fails nonetheless.
 */
final class ItemRefresher {
  private static final Log LOG = LogFactory.getLog(ItemRefresher.class);
  private static final String LEVELS = "logging.level.";

  /** Spring binds these again, but what was built from them stays. */
  private static final String[] READ_ONCE = {"ssgovern", "server", "spring.datasource"};

  private final ConfigurableApplicationContext context;
  private final ConfigurableListableBeanFactory beans;
  private final ConfigurableEnvironment environment;
  private final ImportedItems imports;
  private final Map<ItemImport, Item> atStart;

  /** Null unless the application is a reactive gateway. */
  private final GatewayRoutes routes;

  /** The levels that loggers had before a property first set them, such as those of logback.xml. */
  private final Map<String, LogLevel> ownLevels = new HashMap<>();

  private BindingPoints bindings;
  private DryRun dryRun;
  private RemovedProperties removals;
  private Rebinder rebinder;
  private String warning = "";
  private volatile boolean missedItemsAtStart;

  ItemRefresher(ConfigurableApplicationContext context, ImportedItems imports) {
    this.context = context;
    this.imports = imports;
    beans = context.getBeanFactory();
    environment = context.getEnvironment();
    atStart = imports.used;
    routes = context.containsBean(GatewayRoutes.REFRESHER) ? new GatewayRoutes() : null;
    if (routes != null) {
      context.addApplicationListener(routes);
    }
  }

  /** Whether beans keep the local defaults that they got in place of an item that came late. */
  boolean missedItemsAtStart() {
    return missedItemsAtStart;
  }

  /** Returns what to tell the nodes. */
  ItemPoll.Report apply(Map<ItemImport, Item> items) {
    String rejection;
    try {
      ContextRefresher refresher = context.getBeanProvider(ContextRefresher.class).getIfUnique();
      // /actuator/refresh holds the same lock.
      synchronized (refresher == null ? this : refresher) {
        change(items);
      }
      imports.poll.store(items);
      return new ItemPoll.Report("", warning);
    } catch (InvalidConfigurationException e) {
      rejection = e.getMessage();
    } catch (RuntimeException | LinkageError e) {
      LOG.error("the refresh failed: " + imports.secrets.masked(e));
      rejection = "its refresh failed with " + e.getClass().getSimpleName() + ": see its log";
    }
    LOG.error(
        ("rejected " + ImportedItems.describe(items) + ", because " + rejection)
            + ("; still using " + ImportedItems.describe(imports.used)));
    return new ItemPoll.Report(rejection, warning);
  }

  private void change(Map<ItemImport, Item> items) {
    ConfigurableEnvironment next = ImportedItems.copyOf(environment);
    Set<String> undecodable = imports.put(items, next);
    if (!undecodable.isEmpty()) {
      throw new InvalidConfigurationException(
          "a library cannot decrypt or decode " + String.join(", ", undecodable));
    }
    EnvironmentDiff change = new EnvironmentDiff(ImportedItems.copyOf(environment), next);
    if (bindings == null) {
      bindings = new BindingPoints(beans, environment);
      dryRun = new DryRun(beans, bindings);
      removals = new RemovedProperties(beans, dryRun);
      rebinder = new Rebinder(context, bindings);
    }
    if (!change.keys.isEmpty()
        && context.getBeanProvider(RefreshScope.class).getIfUnique() == null) {
      throw new InvalidConfigurationException(
          "it needs a restart, as spring.cloud.refresh.enabled is false");
    }
    StaticFields statics = new StaticFields();
    bindings.prefixed.stream()
        .filter(prefixed -> change.touches(prefixed.prefix))
        .forEach(prefixed -> statics.add(prefixed.type));
    try {
      dryRun.check(change);
    } finally {
      // Any setter of a copy may have written a static field.
      statics.restore();
    }
    Map<ItemImport, Item> old = imports.used;
    try {
      refresh(items, change, prefixed -> true);
    } catch (RuntimeException | Error e) {
      statics.restore();
      undo(old, new EnvironmentDiff(change.after, change.before));
      throw e;
    } finally {
      warn(change);
    }
    LOG.info("using " + ImportedItems.describe(items) + "; changed properties: " + change.keys);
    if (old.containsValue(Item.UNKNOWN)) {
      checkLateItems(old);
    }
  }

  /** Asks for a restart if the refresh could not make up for the items that the start lacked. */
  private void checkLateItems(Map<ItemImport, Item> old) {
    Map<ItemImport, Item> withoutLate = new LinkedHashMap<>(imports.used);
    withoutLate.replaceAll((wanted, item) -> old.get(wanted) == Item.UNKNOWN ? Item.UNKNOWN : item);
    EnvironmentDiff late = new EnvironmentDiff(with(withoutLate), environment);
    Set<String> missed = stale(late);
    missed.addAll(new EffectCheck(beans, bindings, routes != null).readAtStart(late));
    if (!missed.isEmpty()) {
      missedItemsAtStart = true;
      LOG.error(
          "this instance does not register until it is restarted, because it started without its"
              + " configuration, and a refresh cannot apply "
              + String.join(", ", missed));
      AvailabilityChangeEvent.publish(context, LivenessState.BROKEN);
    }
  }

  /** Names every change since the start that is not known to be in effect. */
  private void warn(EnvironmentDiff last) {
    EnvironmentDiff since = new EnvironmentDiff(with(atStart), environment);
    Set<String> stale = stale(since);
    List<String> doubted =
        new ArrayList<>(new EffectCheck(beans, bindings, routes != null).inDoubt(since));
    doubted.removeAll(stale);
    // The publisher sees only the start of a long warning.
    doubted.sort(Comparator.comparing(key -> !last.keys.contains(key)));
    Map<String, Collection<String>> parts = new LinkedHashMap<>();
    parts.put("it needs a restart to apply ", stale);
    parts.put("its own settings override ", EffectCheck.overridden(since));
    parts.put("it may need a restart to apply ", doubted);
    warning =
        parts.entrySet().stream()
            .filter(part -> !part.getValue().isEmpty())
            .map(part -> part.getKey() + String.join(", ", part.getValue()))
            .collect(Collectors.joining("; "));
    if (!warning.isEmpty()) {
      LOG.warn("the application has refreshed, but " + warning);
    }
  }

  private ConfigurableEnvironment with(Map<ItemImport, Item> items) {
    ConfigurableEnvironment copy = ImportedItems.copyOf(environment);
    imports.put(items, copy);
    return copy;
  }

  private void undo(Map<ItemImport, Item> old, EnvironmentDiff back) {
    try {
      refresh(old, back, prefixed -> !prefixed.hasStaticSetters);
    } catch (RuntimeException | LinkageError e) {
      LOG.error(
          "going back to the previous configuration failed too, so restart this application: "
              + imports.secrets.masked(e));
    }
  }

  /** {@code resettable} selects the beans whose removed properties get their defaults back. */
  private void refresh(
      Map<ItemImport, Item> items,
      EnvironmentDiff change,
      Predicate<BindingPoints.Prefixed> resettable) {
    Map<ItemImport, Item> before = imports.used;
    imports.use(items, environment);
    if (!change.keys.isEmpty()) {
      refreshBeans(change, resettable);
    }
    publishTexts(before);
  }

  /** Gives the changed text items to their listeners. Throws InvalidConfigurationException. */
  void publishTexts(Map<ItemImport, Item> before) {
    Runnable listeners = () -> TextItems.publish(context, imports, before);
    if (routes == null) {
      listeners.run();
      return;
    }
    String problem = routes.problemOf(listeners, beans);
    if (!problem.isEmpty()) {
      throw new InvalidConfigurationException(problem);
    }
  }

  private void refreshBeans(EnvironmentDiff change, Predicate<BindingPoints.Prefixed> resettable) {
    bindings.prefixed.stream()
        .filter(resettable)
        .forEach(prefixed -> removals.apply(prefixed, change));
    setLevels(change);
    rebinder.rebind(change);
    context.getBean(RefreshScope.class).refreshAll();
    // Spring would create these beans at their next use, and fail a request.
    for (String name : beans.getBeanDefinitionNames()) {
      BeanDefinition definition = beans.getBeanDefinition(name);
      if (BindingPoints.REFRESH_SCOPE.equals(definition.getScope()) && !definition.isLazyInit()) {
        beans.getBean(name);
      }
    }
    String problem = routes == null ? "" : routes.problem();
    if (!problem.isEmpty()) {
      throw new InvalidConfigurationException(problem);
    }
  }

  /** Spring's own refresh keeps a level that was removed, and does not know groups such as web. */
  private void setLevels(EnvironmentDiff change) {
    LoggingSystem logging = context.getBeanProvider(LoggingSystem.class).getIfUnique();
    LoggerGroups groups = context.getBeanProvider(LoggerGroups.class).getIfUnique();
    for (String key : change.keys) {
      if (logging != null && key.startsWith(LEVELS)) {
        String name = key.substring(LEVELS.length());
        LogLevel level =
            Binder.get(environment)
                .bind(ConfigurationPropertyName.adapt(key, '.'), Bindable.of(LogLevel.class))
                .orElse(null);
        boolean isNew = change.before.getProperty(key) == null;
        BiConsumer<String, LogLevel> setter =
            (logger, wanted) -> {
              LoggerConfiguration own = isNew ? logging.getLoggerConfiguration(logger) : null;
              if (own != null) {
                ownLevels.put(logger, own.getConfiguredLevel());
              }
              LogLevel usual = LoggingSystem.ROOT_LOGGER_NAME.equals(logger) ? LogLevel.INFO : null;
              logging.setLogLevel(
                  logger, wanted == null ? ownLevels.getOrDefault(logger, usual) : wanted);
            };
        LoggerGroup group = groups == null ? null : groups.get(name);
        if (group != null && group.hasMembers()) {
          group.configureLogLevel(level, setter);
        } else {
          setter.accept(
              "root".equalsIgnoreCase(name) ? LoggingSystem.ROOT_LOGGER_NAME : name, level);
        }
      }
    }
  }

  /** Names what the environment has, and a bean is known to lack. */
  private Set<String> stale(EnvironmentDiff since) {
    Set<ConfigurationPropertyName> fixed = new HashSet<>();
    Stream.of(READ_ONCE).map(ConfigurationPropertyName::of).forEach(fixed::add);
    Set<String> found = new TreeSet<>();
    bindings.prefixed.stream()
        .filter(prefixed -> prefixed.isFixed)
        .forEach(prefixed -> fixed.add(prefixed.prefix));
    removals.kept(environment).forEach(key -> found.add("the removal of " + key));
    for (ConfigurationPropertyName prefix : fixed) {
      since.keys.stream().filter(key -> EnvironmentDiff.isUnder(prefix, key)).forEach(found::add);
    }
    bindings.injected.stream()
        .filter(injected -> injected.isFixed && since.affects(injected.expression))
        .forEach(injected -> found.add(injected.toString()));
    return found;
  }
}
