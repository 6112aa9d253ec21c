package io.ssgovern.spring.startup;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Servers;
import io.ssgovern.spring.nodes.Token;
import io.ssgovern.spring.sentinel.SentinelSetup;
import io.ssgovern.spring.sentinel.TokenFilter;
import io.ssgovern.spring.settings.AlibabaSettings;
import io.ssgovern.spring.settings.LegacySettings;
import io.ssgovern.spring.settings.Libraries;
import io.ssgovern.spring.settings.Settings;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.util.ClassUtils;

/**
 * Derives settings from those of other libraries. Each of the application's own settings wins.
 *
 * <p>An initializer, because Spring's conditions read some of them before any bean exists.
 */
public final class AutoSetup
    implements ApplicationContextInitializer<ConfigurableApplicationContext> {
  private static final String DUBBO_LABELS = "dubbo.labels";

  /** Each Actuator endpoint that shows settings without masking them, with their prefixes. */
  private static final String[][] UNMASKED = {
    {"nacosconfig", "spring.cloud.nacos", "spring.nacos"},
    {"nacosdiscovery", "spring.cloud.nacos"},
    {"sentinel", "spring.cloud.sentinel"}
  };

  @Override
  public void initialize(ConfigurableApplicationContext context) {
    ConfigurableEnvironment environment = context.getEnvironment();
    // The context of bootstrap.yml does not have the application's other settings yet.
    if (!Settings.isOn(environment, Settings.AUTO_SETUP)
        || environment.getPropertySources().contains("bootstrap")) {
      return;
    }
    Map<String, Object> derived = new LinkedHashMap<>(LegacySettings.adopted(environment));
    derived.putAll(AlibabaSettings.adopted(environment));
    environment.getPropertySources().addLast(new MapPropertySource(Settings.AUTO_SETUP, derived));
    if (ClassUtils.isPresent(Libraries.DUBBO_3, null)
        && !Settings.isSet(environment, DUBBO_LABELS)) {
      derived.put(DUBBO_LABELS, dubboLabels(environment));
    }
    SsGovernProperties settings =
        Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
    String token = Token.of(settings, environment).current();
    if (!token.isEmpty()) {
      derived.putAll(endpointsOff(environment, token));
      if (ClassUtils.isPresent("ch.qos.logback.classic.LoggerContext", null)) {
        TokenFilter.install(token);
      }
    }
    completeDubboAddress(environment, settings);
    if (!derived.isEmpty()) {
      // Without values, because Spring Boot Admin keeps a password in the metadata.
      LogFactory.getLog(AutoSetup.class).info(Settings.AUTO_SETUP + " sets " + derived.keySet());
    }
    new SentinelSetup(environment, name -> ClassUtils.isPresent(name, null)).addTo(context);
  }

  /**
   * Given a group and no namespace, Dubbo looks for its rules in a namespace named as the group.
   */
  private static void completeDubboAddress(
      ConfigurableEnvironment environment, SsGovernProperties settings) {
    String name = "dubbo.registry.address";
    String address = Settings.text(environment, name);
    if (address.startsWith("nacos://")
        && (address.matches(".*[?&]group=.*")
            || Settings.isSet(environment, "dubbo.registry.group"))
        && !address.matches(".*[?&]namespace=.*")
        && !Settings.isSet(environment, "dubbo.registry.parameters.namespace")) {
      String host = address.replaceFirst("^nacos://(?:[^/?]*@)?(\\[.*?]|[^:/?,]*).*", "$1");
      if (new Servers(settings, environment)
          .urls.stream().noneMatch(url -> host.equalsIgnoreCase(url.getHost()))) {
        // In a real Nacos up to 2.5.0, `public` is a tenant that other applications do not read.
        LogFactory.getLog(AutoSetup.class)
            .warn(
                name
                    + " names no host of ssgovern.server, so it stays as it is. If it leads to"
                    + " ss-govern, add namespace=public to it, or Dubbo finds no rules");
        return;
      }
      Object completed = address + (address.contains("?") ? "&" : "?") + "namespace=public";
      environment
          .getPropertySources()
          .addFirst(new MapPropertySource(name, Collections.singletonMap(name, completed)));
    }
  }

  /** Returns the settings that turn off the endpoints which would show the token. */
  private static Map<String, String> endpointsOff(Environment environment, String token) {
    // Boot 3.4 has replaced one setting by another, and rejects both together.
    boolean hasAccess =
        ClassUtils.isPresent("org.springframework.boot.actuate.endpoint.Access", null);
    Map<String, String> off = new LinkedHashMap<>();
    for (String[] endpoint : UNMASKED) {
      String prefix = "management.endpoint." + endpoint[0];
      if (!Settings.isSet(environment, prefix)
          && Stream.of(endpoint)
              .skip(1)
              .flatMap(part -> Settings.namesUnder(environment, part).stream())
              .anyMatch(name -> Settings.text(environment, name).contains(token))) {
        off.put(prefix + (hasAccess ? ".access" : ".enabled"), hasAccess ? "none" : "false");
      }
    }
    return off;
  }

  /** Only the version and the lane, because Dubbo would read other labels as its own settings. */
  private static String dubboLabels(Environment environment) {
    SsGovernProperties settings =
        Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
    Map<String, String> labels = Settings.labelsOf(settings, environment);
    // Dubbo ignores a label without a value.
    return "application.version="
        + labels.getOrDefault("version", "")
        + ";lane="
        + labels.getOrDefault("lane", "");
  }
}
