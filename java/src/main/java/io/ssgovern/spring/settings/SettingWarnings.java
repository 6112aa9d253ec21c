package io.ssgovern.spring.settings;

import io.ssgovern.spring.SsGovernProperties;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/** Finds settings under {@code ssgovern} that are valid, but are rarely what was meant. */
public final class SettingWarnings {
  private static final String[][] SUSPECTS = {
    {"namespace", "public", "is not what Nacos's clients call public; that is default"},
    {"group", "DEFAULT_GROUP", "is not what Nacos's clients call so; that is default"},
    {"weight", "[01]([.]\\d*)?", "is at most 1% of the usual 100, which Nacos calls 1"},
    {"ttl", "[1-9]\\d?\\d?", "is in milliseconds: add the unit s"},
    {"drain-timeout", "[1-9]\\d?", "is in milliseconds: add the unit s"},
    {"drain-pause", "[1-9]\\d?", "is in milliseconds: add the unit s"}
  };

  private SettingWarnings() {}

  /** Returns a warning for each suspect or unknown setting. */
  public static List<String> warnings(Environment environment) {
    List<String> found = new ArrayList<>();
    for (String[] suspect : SUSPECTS) {
      String name = "ssgovern." + suspect[0];
      String value = Binder.get(environment).bind(name, String.class).orElse("");
      if (value.matches(suspect[1])) {
        found.add(name + "=" + value + " " + suspect[2]);
      }
    }
    Set<String> known =
        Stream.of(SsGovernProperties.class.getDeclaredFields())
            .map(field -> plain("ssgovern" + field.getName()))
            .collect(Collectors.toSet());
    Settings.OF_REPORTS.forEach(setting -> known.add(plain("ssgovern.report." + setting)));
    Settings.OF_FAILURES.forEach(setting -> known.add(plain("ssgovern.failures." + setting)));
    RemovedSettings.NAMES.forEach(name -> known.add(plain(name)));
    Settings.namesUnder(environment, "ssgovern").stream()
        .distinct()
        .filter(
            setting -> !known.contains(plain(setting)) && !setting.startsWith("ssgovern.metadata"))
        .forEach(setting -> found.add("there is no setting " + setting));
    found.addAll(otherNamespaces(environment));
    return found;
  }

  /** Sentinel and OpenTelemetry each have a namespace of their own, which is default if unset. */
  private static List<String> otherNamespaces(Environment environment) {
    List<String> found = new ArrayList<>();
    String namespace = Binder.get(environment).bind("ssgovern.namespace", String.class).orElse("");
    if (namespace.isEmpty() || namespace.equals("default")) {
      return found;
    }
    String source = "(.*[.]nacos)[.]data-?id";
    Settings.namesUnder(environment, "spring.cloud.sentinel.datasource").stream()
        .filter(name -> name.matches(source))
        .map(name -> name.replaceAll(source, "$1.namespace"))
        .distinct()
        .filter(name -> !Settings.isSet(environment, name))
        .forEach(name -> found.add("Sentinel reads no rules of this namespace: set " + name));
    String attributes = environment.getProperty("otel.resource.attributes", "");
    boolean isTraced = !attributes.isEmpty() || environment.containsProperty("otel.service.name");
    if (isTraced && !attributes.matches(".*(ssg[.]namespace|deployment[.]environment).*")) {
      found.add(
          "rollouts see no spans of this process: add ssg.namespace="
              + namespace
              + " to OTEL_RESOURCE_ATTRIBUTES");
    }
    return found;
  }

  /** Drops what differs between a field, a property, a list's element and a variable. */
  private static String plain(String name) {
    return name.toLowerCase(Locale.ROOT).replaceAll("[^a-z]", "");
  }
}
