package io.ssgovern.spring.config;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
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
 * <p>The environment keeps this in a source without properties, because only the environment lasts
 * from the loading of the configuration until there are beans. After the start, only one thread at
 * a time changes it.
 *
 * <p>A library such as Jasypt replaces every source by a wrapper. So no code relies on the class of
 * a source, but only on its name and on {@code getSource()}.
 */
final class ImportedItems {
  private static final String NAME = "ssgovern imports";

  final ItemPoll poll;
  final Secrets secrets = new Secrets();

  /** What to log once logging works. Empty if the start was an ordinary one. */
  String startWarning = "";

  /** The strongest first. */
  volatile Map<ItemImport, Item> used = new LinkedHashMap<>();

  /** The environment of the application's beans. Null until they are created. */
  volatile ConfigurableEnvironment live;

  ImportedItems(ItemPoll poll) {
    this.poll = poll;
  }

  /** Returns null if the application imports nothing. */
  static ImportedItems of(Environment environment) {
    PropertySource<?> holder =
        environment instanceof ConfigurableEnvironment
            ? ((ConfigurableEnvironment) environment).getPropertySources().get(NAME)
            : null;
    return holder == null ? null : (ImportedItems) holder.getSource();
  }

  /** Lets {@link #of} find this. */
  void attachTo(ConfigurableEnvironment environment) {
    environment
        .getPropertySources()
        .addLast(
            new PropertySource<ImportedItems>(NAME, this) {
              @Override
              public Object getProperty(String name) {
                return null;
              }
            });
  }

  /**
   * Adds the documents in use to the environment in which Spring's own refresh runs the
   * post-processors again. Their results replace those of the start, so they must see the items.
   */
  void showIn(ConfigurableEnvironment fresh) {
    if (live == null) {
      return;
    }
    for (PropertySource<?> source : live.getPropertySources()) {
      String slot = source.getName().replaceFirst(" version .*", "");
      if (isDocument(source) && fresh.getPropertySources().contains(slot)) {
        fresh.getPropertySources().addBefore(slot, source);
      }
    }
  }

  /** Takes all items out of an environment. */
  static void removeFrom(ConfigurableEnvironment environment) {
    MutablePropertySources sources = environment.getPropertySources();
    sources.stream()
        .filter(source -> isDocument(source) || NAME.equals(source.getName()))
        .forEach(source -> sources.remove(source.getName()));
  }

  /** Returns the properties of each document in an environment, the strongest first. */
  static List<Object> propertiesIn(ConfigurableEnvironment environment) {
    return environment.getPropertySources().stream()
        .filter(ImportedItems::isDocument)
        .map(PropertySource::getSource)
        .collect(Collectors.toList());
  }

  static boolean isDocument(PropertySource<?> source) {
    return source.getName().startsWith(ItemImport.PREFIX) && source.getName().contains(" version ");
  }

  /** Returns an environment with the same sources, whose list can change on its own. */
  static StandardEnvironment copyOf(ConfigurableEnvironment original) {
    StandardEnvironment copy = new StandardEnvironment();
    MutablePropertySources sources = copy.getPropertySources();
    sources.forEach(source -> sources.remove(source.getName()));
    original.getPropertySources().stream()
        .filter(
            source -> !ConfigurationPropertySources.isAttachedConfigurationPropertySource(source))
        .forEach(sources::addLast);
    ConfigurationPropertySources.attach(copy);
    copy.setActiveProfiles(original.getActiveProfiles());
    copy.setDefaultProfiles(original.getDefaultProfiles());
    return copy;
  }

  /**
   * Puts items into an environment in place of the used ones. Returns the properties that a wrapper
   * of the sources cannot decode. Throws InvalidConfigurationException, and then has changed
   * nothing.
   */
  Set<String> put(Map<ItemImport, Item> items, ConfigurableEnvironment environment) {
    Map<ItemImport, List<Item.Document>> changed = new LinkedHashMap<>();
    items.forEach(
        (wanted, item) -> {
          if (item != used.get(wanted)) {
            changed.put(wanted, item.documents(wanted, environment));
          }
        });
    MutablePropertySources sources = environment.getPropertySources();
    List<PropertySource<?>> outdated = new ArrayList<>();
    Set<String> undecodable = new TreeSet<>();
    changed.forEach(
        (wanted, documents) -> {
          String versions = wanted + " version ";
          sources.stream()
              .filter(
                  source ->
                      source.getName().startsWith(versions)
                          || LegacyRoutes.isCopyOf(versions, source))
              .filter(source -> !documents.contains(source))
              .forEach(outdated::add);
          for (Item.Document document : documents) {
            LegacyRoutes.translate(document.getSource());
            undecodable.addAll(ImportSlot.decode(document, sources.get(wanted.toString())));
            if (document.isSecret) {
              secrets.add(document);
            }
            sources.addBefore(wanted.toString(), document);
          }
        });
    // Last, so that no reader finds a property missing in between.
    outdated.forEach(source -> sources.remove(source.getName()));
    return undecodable;
  }

  /** Puts items into the application's own environment. */
  void use(Map<ItemImport, Item> items, ConfigurableEnvironment environment) {
    put(items, environment);
    used = items;
  }

  /** Names the items that exist, with their versions. */
  static String describe(Map<ItemImport, Item> items) {
    return items.entrySet().stream()
        .filter(entry -> entry.getValue().version > 0)
        .map(entry -> entry.getKey() + " version " + entry.getValue().version)
        .collect(Collectors.toList())
        .toString();
  }
}
