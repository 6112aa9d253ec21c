package io.ssgovern.spring.config;

import io.ssgovern.spring.nodes.LongPoll;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.settings.LegacySettings;
import io.ssgovern.spring.settings.Settings;
import io.ssgovern.spring.settings.StartupException;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketException;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.context.logging.LoggingApplicationListener;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationListener;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.Ordered;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;

/**
 * Loads the imported items when an application starts: from a node, or else from the disk.
 *
 * <p>It loads them directly after the application's files, so that other environment
 * post-processors see them. Those may also supply the starter's own settings, so it loads again
 * after the last of them if the first attempt has failed, or has used other settings.
 */
public final class ItemLoader
    implements ApplicationListener<ApplicationEnvironmentPreparedEvent>, Ordered {
  /** How long a start that cannot go on without a node keeps asking. It covers a failover. */
  private static final long RETRY_NS = TimeUnit.SECONDS.toNanos(10);

  /** A full node admits the applications one by one, so a refusal is retried this much longer. */
  private static final int REFUSED_FACTOR = 6;

  /** The properties that decide which nodes are asked, and which versions they send. */
  private static final String SETTINGS =
      "(?i)(ss_?govern|spring[.](application|ssl|cloud[.]nacos)|eureka)[._].*";

  private final long retryNs;
  private boolean isFinished;

  /** The settings of the first attempt, or null if there was none. */
  private Object triedSettings;

  private boolean hasRetried;

  /** Null until the start has loaded an item. */
  private volatile ImportedItems loaded;

  /** Called by Spring. */
  public ItemLoader() {
    this(RETRY_NS);
  }

  ItemLoader(long retryNs) {
    this.retryNs = retryNs;
  }

  /** After all of the application's own files, and before logging, which an item may configure. */
  @Override
  public int getOrder() {
    return LoggingApplicationListener.DEFAULT_ORDER - 1;
  }

  @Override
  public void onApplicationEvent(ApplicationEnvironmentPreparedEvent event) {
    load(event.getEnvironment());
  }

  /** Called by the post-processors, which Spring Cloud runs again in each of its own refreshes. */
  static void loadEarly(ConfigurableEnvironment environment, SpringApplication application) {
    for (Object source :
        application == null ? Collections.emptySet() : application.getListeners()) {
      if (source instanceof ItemLoader) {
        ((ItemLoader) source).tryFirst(environment);
      }
    }
  }

  private void tryFirst(ConfigurableEnvironment environment) {
    if (loaded != null) {
      loaded.showIn(environment);
    }
    if (isFinished || triedSettings != null || slotsIn(environment).isEmpty()) {
      return;
    }
    triedSettings = settingsOf(environment);
    // Without a server, a later post-processor probably names one.
    hasRetried =
        environment.containsProperty("SS_GOVERN_SERVER")
            || Settings.isSet(environment, "ssgovern.server");
    try {
      fill(environment, hasRetried ? retryNs : 0);
    } catch (RuntimeException repeatedByTheLastAttempt) {
      ImportedItems.removeFrom(environment);
    }
  }

  void load(ConfigurableEnvironment environment) {
    isFinished = true;
    final boolean hasTried = triedSettings != null;
    boolean isSame = hasTried && triedSettings.equals(settingsOf(environment));
    triedSettings = null;
    ImportedItems first = ImportedItems.of(environment);
    if (isSame && first != null) {
      loaded = first;
      return;
    }
    final List<Object> seen = ImportedItems.propertiesIn(environment);
    ImportedItems.removeFrom(environment);
    if (first != null && first.startWarning.isEmpty()) {
      first.poll.sendFarewell();
    }
    fill(environment, isSame && hasRetried ? 0 : retryNs);
    loaded = ImportedItems.of(environment);
    if (hasTried && loaded != null && !seen.equals(ImportedItems.propertiesIn(environment))) {
      loaded.startWarning =
          "environment post-processors have not seen these items, which were loaded again because "
              + (isSame ? "the first attempt failed" : "one has changed the starter's settings")
              + (loaded.startWarning.isEmpty() ? "" : "; " + loaded.startWarning);
    }
  }

  private static Object settingsOf(ConfigurableEnvironment environment) {
    ConfigurableEnvironment own = ImportedItems.copyOf(environment);
    ImportedItems.removeFrom(own);
    Map<String, String> values = EnvironmentDiff.valuesOf(own, key -> key.matches(SETTINGS));
    return Arrays.asList(values, ItemPoll.chosenHost(own), Arrays.asList(own.getActiveProfiles()));
  }

  private static Map<ItemImport, Item> slotsIn(ConfigurableEnvironment environment) {
    Map<ItemImport, Item> unknown = new LinkedHashMap<>();
    for (PropertySource<?> source : environment.getPropertySources()) {
      if (source.getSource() instanceof ImportSlot) {
        unknown.put(((ImportSlot) source.getSource()).item, Item.UNKNOWN);
      }
    }
    return unknown;
  }

  private void fill(ConfigurableEnvironment environment, long patienceNs) {
    Map<ItemImport, Item> unknown = slotsIn(environment);
    if (unknown.isEmpty()
        || !Binder.get(environment).bind("ssgovern.enabled", Boolean.class).orElse(true)) {
      return;
    } else if (environment.getPropertySources().contains("bootstrap")) {
      checkNotInBootstrapFile(environment);
      return;
    }
    ConfigurableEnvironment own = ImportedItems.copyOf(environment);
    if (Settings.isOn(own, Settings.AUTO_SETUP)) {
      Map<String, Object> adopted = new HashMap<>(LegacySettings.adopted(own));
      own.getPropertySources().addLast(new MapPropertySource(Settings.AUTO_SETUP, adopted));
    }
    ImportedItems imports = new ImportedItems(new ItemPoll(own));
    imports.secrets.add(imports.poll.token.current());
    imports.used = unknown;
    String subject = "the configuration in the namespace " + imports.poll.namespace;
    try {
      imports.use(first(imports, patienceNs), environment);
    } catch (InvalidConfigurationException | IOException e) {
      throw new StartupException(
          "cannot start with " + subject + ": " + e.getMessage(),
          "Check spring.config.import and the settings under ssgovern, and list the items with"
              + " `ss-govern config list`.");
    }
    imports.attachTo(environment);
  }

  /** That file's context is another one, and would not pass the places on. */
  private static void checkNotInBootstrapFile(ConfigurableEnvironment environment) {
    for (PropertySource<?> source : environment.getPropertySources()) {
      if (source instanceof MapPropertySource
          && source.getName().startsWith("Config resource")
          && ((MapPropertySource) source)
              .getSource().values().stream()
                  .anyMatch(value -> value.toString().contains(ItemImport.PREFIX))) {
        throw new IllegalStateException(
            "move the import of ssgovern: from the bootstrap file to application.properties");
      }
    }
  }

  private static Map<ItemImport, Item> first(ImportedItems imports, long patienceNs)
      throws IOException {
    Map<ItemImport, Item> unknown = imports.used;
    long startNs = System.nanoTime();
    boolean wasRefused = false;
    while (true) {
      try {
        return imports.poll.send(unknown, LongPoll.WAIT);
      } catch (Nodes.RejectedException e) {
        // A revoked token must not be a way to the cache.
        throw e;
      } catch (IOException e) {
        String refusal = refusalIn(e);
        boolean isRefused = refusal != null;
        wasRefused |= isRefused;
        String outage = (isRefused ? refusal : "no node answers") + " (" + e.getMessage() + ")";
        try {
          Map<ItemImport, Item> items = withoutNodes(unknown, imports.poll.cached(unknown));
          imports.startWarning =
              outage + ", so the application starts with only what it has cached";
          return items;
        } catch (InvalidConfigurationException lacking) {
          if (System.nanoTime() - startNs
              >= (wasRefused ? REFUSED_FACTOR * patienceNs : patienceNs)) {
            throw new InvalidConfigurationException(outage + ", and " + lacking.getMessage());
          }
          long pauseMs = ThreadLocalRandom.current().nextLong(250, isRefused ? 2_000 : 750);
          LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(pauseMs));
        }
      }
    }
  }

  /** Returns how a running node has turned the application away, or null if none has. */
  private static String refusalIn(IOException failure) {
    if (failure instanceof Nodes.OverloadedException) {
      return "the nodes are full";
    }
    Throwable cause = NestedExceptionUtils.getMostSpecificCause(failure);
    // The subclasses of SocketException mean that there was no connection. If the close comes
    // while the JDK writes the request, it drops the cause and gives only this message.
    boolean isClosed =
        cause.getClass() == SocketException.class
            || cause instanceof EOFException
            || "Error writing to server".equals(cause.getMessage());
    return isClosed
        ? "no node answers, and one closes the connection, as an overloaded node does"
        : null;
  }

  /** Returns the items for a start during an outage. Throws InvalidConfigurationException. */
  private static Map<ItemImport, Item> withoutNodes(
      Map<ItemImport, Item> unknown, Map<String, Item> cached) {
    Map<ItemImport, Item> items = new LinkedHashMap<>(unknown);
    for (ItemImport wanted : unknown.keySet()) {
      Item item = cached == null ? null : cached.get(wanted.toString());
      if (item != null && !item.isSecret) {
        items.put(wanted, item);
      } else if (!wanted.mayBeSkipped && (item != null || wanted.isRequired)) {
        throw new InvalidConfigurationException(
            wanted + (item == null ? " is not cached" : " is secret, and so is never cached"));
      }
    }
    return items;
  }
}
