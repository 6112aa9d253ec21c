package io.ssgovern.spring.settings;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.core.env.Environment;

/** Notices when a refresh changes the starter's own settings, which are read only at start-up. */
public final class StartupSettings implements ApplicationListener<EnvironmentChangeEvent> {
  private final Environment environment;
  private final Map<ConfigurationPropertyName, String> atStart;

  public StartupSettings(Environment environment) {
    this.environment = environment;
    atStart = read();
  }

  @Override
  public void onApplicationEvent(EnvironmentChangeEvent event) {
    String problem = problem();
    if (!problem.isEmpty()) {
      LogFactory.getLog(StartupSettings.class).warn("the application refreshed, but " + problem);
    }
  }

  /** Names the settings that differ from those in use, without values. Empty if none does. */
  public String problem() {
    Map<ConfigurationPropertyName, String> now = read();
    Map<ConfigurationPropertyName, String> both = new HashMap<>(atStart);
    both.putAll(now);
    Set<String> changed = new TreeSet<>();
    for (ConfigurationPropertyName name : both.keySet()) {
      if (!Objects.equals(atStart.get(name), now.get(name))) {
        changed.add(name.toString());
      }
    }
    return changed.isEmpty() ? "" : "it needs a restart to apply " + String.join(", ", changed);
  }

  /** Leaves placeholders as they are, because a random one resolves differently each time. */
  private Map<ConfigurationPropertyName, String> read() {
    Map<ConfigurationPropertyName, String> values = new HashMap<>();
    for (String text : Settings.namesUnder(environment, "ssgovern")) {
      ConfigurationPropertyName name = ConfigurationPropertyName.adapt(text, '.');
      for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
        ConfigurationProperty found = source.getConfigurationProperty(name);
        if (found != null) {
          values.putIfAbsent(name, String.valueOf(found.getValue()));
        }
      }
    }
    return values;
  }
}
