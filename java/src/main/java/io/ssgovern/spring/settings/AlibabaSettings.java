package io.ssgovern.spring.settings;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.io.ClassPathResource;
import org.springframework.util.ClassUtils;
import org.springframework.util.StreamUtils;

/**
 * Finds the settings of Sentinel and of Nacos's configuration client that have outlived their
 * library. No message has a setting's value, which may be a credential.
 */
public final class AlibabaSettings {
  private static final String NACOS = "spring.cloud.nacos.";
  private static final String SENTINEL = "spring.cloud.sentinel";
  private static final String SENTINELS_STARTER = "com.alibaba.cloud.sentinel.SentinelProperties";
  private static final String RESILIENCE4J =
      "org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JAutoConfiguration";
  private static final String[] OLD_FALLBACKS = {
    "feign.sentinel.enabled", "spring.cloud.openfeign.sentinel.enabled"
  };
  private static final String FALLBACKS =
      ClassUtils.isPresent(Libraries.SPRING_6, null)
          ? "spring.cloud.openfeign.circuitbreaker.enabled"
          : "feign.circuitbreaker.enabled";
  private static final String THROW =
      "set ssgovern.refusals=throw, and handle CallRefusedException";
  private static final String TOKEN = "with access control, set ssgovern.token";

  /** Each old setting, the starter's setting that makes the advice needless, and the advice. */
  private static final String[][] OF_SENTINEL = {
    {
      SENTINEL + ".datasource",
      "",
      "convert its rules with `ss-govern rules import --from sentinel`"
    },
    {SENTINEL + ".scg.fallback", "refusals", THROW},
    {SENTINEL + ".block-page", "refusals", THROW},
    {SENTINEL + ".servlet.block-page", "refusals", THROW}
  };

  private static final String[][] OF_NACOS = {
    {NACOS + "server-addr", "server", "set ssgovern.server to the nodes' HTTP ports"},
    {NACOS + "config.server-addr", "server", "set ssgovern.server to the nodes' HTTP ports"},
    {NACOS + "password", "token", TOKEN},
    {NACOS + "config.password", "token", TOKEN},
    {NACOS + "config.refresh-enabled", "", "every imported item is refreshed"}
  };

  private AlibabaSettings() {}

  /**
   * Returns the setting that keeps Feign's fallbacks running without Sentinel, if it is wanted.
   * With Resilience4j, it would also give each call a timeout of one second.
   */
  public static Map<String, String> adopted(Environment environment) {
    return wantsFallbacks(environment)
            && !Settings.isSet(environment, FALLBACKS)
            && !ClassUtils.isPresent(RESILIENCE4J, null)
        ? Collections.singletonMap(FALLBACKS, "true")
        : Collections.emptyMap();
  }

  /** Returns a warning for each setting with a successor, and one for all the others. */
  public static List<String> warnings(ConfigurableEnvironment environment) {
    List<String> warnings = new ArrayList<>();
    Set<String> ignored = new TreeSet<>();
    if (!ClassUtils.isPresent(SENTINELS_STARTER, null)) {
      Stream.of(SENTINEL, "resttemplate.sentinel")
          .forEach(prefix -> ignored.addAll(Settings.namesUnder(environment, prefix)));
      advise(OF_SENTINEL, environment, warnings, ignored);
    }
    if (!ClassUtils.isPresent(NacosItems.CLIENT, null)) {
      // Another library on Nacos's client, such as Sentinel's data source, may use the general
      // ones.
      boolean hasClient = ClassUtils.isPresent("com.alibaba.nacos.api.NacosFactory", null);
      ignored.addAll(
          Settings.namesUnder(environment, hasClient ? NacosItems.CONFIG : "spring.cloud.nacos"));
      // LegacySettings adopts or names these.
      ignored.removeIf(name -> name.startsWith(NACOS + "discovery"));
      advise(OF_NACOS, environment, warnings, ignored);
      warnings.addAll(NacosItems.warnings(environment));
    }
    if (wantsFallbacks(environment) && !isTrue(environment, FALLBACKS)) {
      warnings.add(
          "Feign's fallbacks do not run, because feign.sentinel.enabled needs Sentinel: set "
              + (FALLBACKS + "=true"));
    }
    if (environment.getPropertySources().stream()
        .noneMatch(source -> source.getName().contains("bootstrap"))) {
      Stream.of("bootstrap.yml", "bootstrap.yaml", "bootstrap.properties")
          .filter(AlibabaSettings::namesNacos)
          .map(name -> "Spring does not read " + name + ": move its settings to application.yml")
          .forEach(warnings::add);
    }
    if (!ignored.isEmpty()) {
      warnings.add("the libraries of these settings are gone: " + String.join(", ", ignored));
    }
    return warnings;
  }

  private static void advise(
      String[][] table, Environment environment, List<String> warnings, Set<String> ignored) {
    for (String[] row : table) {
      boolean isDone = !row[1].isEmpty() && Settings.isSet(environment, "ssgovern." + row[1]);
      if (!isDone && ignored.removeAll(Settings.namesUnder(environment, row[0]))) {
        warnings.add("ss-govern does not read " + row[0] + ": " + row[2]);
      }
    }
  }

  private static boolean wantsFallbacks(Environment environment) {
    return Stream.of(OLD_FALLBACKS).anyMatch(name -> isTrue(environment, name))
        && ClassUtils.isPresent(Libraries.OPEN_FEIGN, null)
        && !ClassUtils.isPresent(SENTINELS_STARTER, null);
  }

  private static boolean isTrue(Environment environment, String property) {
    return "true".equalsIgnoreCase(Settings.text(environment, property));
  }

  private static boolean namesNacos(String file) {
    ClassPathResource resource = new ClassPathResource(file);
    if (!resource.exists()) {
      return false;
    }
    try (InputStream bytes = resource.getInputStream()) {
      return StreamUtils.copyToString(bytes, StandardCharsets.ISO_8859_1).contains("nacos");
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
