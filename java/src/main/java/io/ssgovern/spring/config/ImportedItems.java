package io.ssgovern.spring.config;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.StandardEnvironment;

/**
 * The items that are in an environment.
 *
 * <p>It is a source without properties, because only the environment lasts from the loading of the
 * configuration until there are beans. After the start, only one thread at a time changes it.
 */
final class ImportedItems extends PropertySource<Object> {
  private static final String NAME = "ssgovern imports";

  final ItemPoll poll;
  final Secrets secrets = new Secrets();

  /** What to log once logging works. Empty if the start was an ordinary one. */
  String startWarning = "";

  /** The strongest first. */
  volatile Map<ItemImport, Item> used = new LinkedHashMap<>();

  ImportedItems(ItemPoll poll) {
    super(NAME);
    this.poll = poll;
  }

  /** Returns null if the application imports nothing. */
  static ImportedItems of(Environment environment) {
    return environment instanceof ConfigurableEnvironment
        ? (ImportedItems) ((ConfigurableEnvironment) environment).getPropertySources().get(NAME)
        : null;
  }

  @Override
  public Object getProperty(String name) {
    return null;
  }

  /** Returns an environment with the same sources, whose list can change on its own. */
  static StandardEnvironment copyOf(ConfigurableEnvironment original) {
    StandardEnvironment copy = new StandardEnvironment();
    MutablePropertySources sources = copy.getPropertySources();
    sources.forEach(each -> sources.remove(each.getName()));
    original.getPropertySources().stream()
        .filter(each -> !ConfigurationPropertySources.isAttachedConfigurationPropertySource(each))
        .forEach(sources::addLast);
    ConfigurationPropertySources.attach(copy);
    copy.setActiveProfiles(original.getActiveProfiles());
    copy.setDefaultProfiles(original.getDefaultProfiles());
    return copy;
  }

  /**
   * Puts items into an environment in place of the used ones. Throws UnusableException, and then
   * has changed nothing.
   */
  void put(Map<ItemImport, Item> items, ConfigurableEnvironment environment) {
    Map<ItemImport, List<Item.Document>> changed = new LinkedHashMap<>();
    items.forEach(
        (wanted, item) -> {
          if (item != used.get(wanted)) {
            changed.put(wanted, item.documents(wanted, environment));
          }
        });
    MutablePropertySources sources = environment.getPropertySources();
    List<PropertySource<?>> outdated = new ArrayList<>();
    changed.forEach(
        (wanted, documents) -> {
          sources.stream()
              .filter(each -> each.getName().startsWith(wanted + " version "))
              .filter(each -> !documents.contains(each))
              .forEach(outdated::add);
          documents.stream().filter(each -> each.isSecret).forEach(secrets::add);
          documents.forEach(each -> sources.addBefore(wanted.toString(), each));
        });
    // Last, so that no reader finds a property missing in between.
    outdated.forEach(each -> sources.remove(each.getName()));
  }

  /** Puts items into the application's own environment. */
  void use(Map<ItemImport, Item> items, ConfigurableEnvironment environment) {
    put(items, environment);
    used = items;
  }

  /** Names the items that exist, with their versions. */
  static String describe(Map<ItemImport, Item> items) {
    return items.entrySet().stream()
        .filter(each -> each.getValue().version > 0)
        .map(each -> each.getKey() + " version " + each.getValue().version)
        .collect(Collectors.toList())
        .toString();
  }
}
