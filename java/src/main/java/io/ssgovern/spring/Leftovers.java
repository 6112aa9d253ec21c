package io.ssgovern.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.context.ApplicationContext;
import org.springframework.core.env.Environment;

/** Finds what remains of an application's former registry, and would mislead in silence. */
final class Leftovers {
  private static final String NACOS = "spring.cloud.nacos.discovery.";
  private static final Map<String, String> SUCCESSORS =
      Map.ofEntries(
          Map.entry(NACOS + "namespace", "namespace"),
          Map.entry(NACOS + "group", "group"),
          Map.entry(NACOS + "service", "service"),
          Map.entry(NACOS + "cluster-name", "zone"),
          Map.entry(NACOS + "weight", "weight"),
          Map.entry(NACOS + "metadata", "metadata"),
          Map.entry(NACOS + "ip", "host"),
          Map.entry(NACOS + "port", "port"),
          Map.entry(NACOS + "register-enabled", "register"),
          Map.entry(NACOS + "enabled", "enabled"),
          Map.entry("eureka.instance.metadata-map", "metadata"),
          Map.entry("eureka.instance.ip-address", "host"),
          Map.entry("eureka.instance.hostname", "host"),
          Map.entry("eureka.instance.non-secure-port", "port"),
          Map.entry("eureka.client.register-with-eureka", "register"),
          Map.entry("eureka.client.enabled", "enabled"));

  private Leftovers() {}

  static List<String> warnings(ApplicationContext context) {
    List<String> found = new ArrayList<>();
    for (String bean : context.getBeanNamesForType(AutoServiceRegistration.class)) {
      found.add(
          bean
              + " also registers this process, and before it is ready: remove the old discovery"
              + " starter, unless it serves another registry");
    }
    Environment environment = context.getEnvironment();
    new TreeMap<>(SUCCESSORS)
        .forEach(
            (old, own) -> {
              if (isSet(environment, old) && !isSet(environment, "ssgovern." + own)) {
                found.add("ss-govern does not read " + old + ": set ssgovern." + own);
              }
            });
    return found;
  }

  /** In any of Spring's spellings, as a value or as a map. */
  private static boolean isSet(Environment environment, String property) {
    ConfigurationPropertyName name = ConfigurationPropertyName.of(property);
    for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
      if (source.getConfigurationProperty(name) != null
          || source.containsDescendantOf(name) == ConfigurationPropertyState.PRESENT) {
        return true;
      }
    }
    return false;
  }
}
