package io.ssgovern.spring;

import java.util.LinkedHashMap;
import java.util.Map;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.util.ClassUtils;

/**
 * Derives settings for an application that opts in. Each of the application's own settings wins.
 *
 * <p>An initializer, because Spring's conditions read some of them before any bean exists.
 */
final class AutoSetup implements ApplicationContextInitializer<ConfigurableApplicationContext> {
  static final String SETTING = "ssgovern.auto-setup";
  static final String TRUST_LANE = "ssgovern.trust-lane";
  static final String REACTIVE_GATEWAY = "org.springframework.cloud.gateway.filter.GlobalFilter";

  static boolean isOn(Environment environment) {
    Binder binder = Binder.get(environment);
    return binder.bind(SETTING, Boolean.class).orElse(false)
        && binder.bind("ssgovern.enabled", Boolean.class).orElse(true)
        && binder.bind("spring.cloud.discovery.enabled", Boolean.class).orElse(true);
  }

  static boolean isGateway() {
    return ClassUtils.isPresent(REACTIVE_GATEWAY, null)
        || ClassUtils.isPresent(
            "org.springframework.cloud.gateway.server.mvc.filter.HttpHeadersFilter", null);
  }

  /** Returns a setting in any of Spring's spellings, or an empty text. */
  static String text(Environment environment, String property) {
    return Binder.get(environment).bind(property, String.class).orElse("");
  }

  @Override
  public void initialize(ConfigurableApplicationContext context) {
    ConfigurableEnvironment environment = context.getEnvironment();
    // The context of bootstrap.yml does not have the application's other settings yet.
    if (!isOn(environment) || environment.getPropertySources().contains("bootstrap")) {
      return;
    }
    Map<String, Object> derived = new LinkedHashMap<>(Leftovers.adopted(environment));
    if (isGateway() && !Leftovers.isSet(environment, TRUST_LANE)) {
      derived.put(TRUST_LANE, "false");
    }
    if (!derived.isEmpty()) {
      // Without values, because Spring Boot Admin keeps a password in the metadata.
      LogFactory.getLog(AutoSetup.class).info(SETTING + " sets " + derived.keySet());
    }
    environment.getPropertySources().addLast(new MapPropertySource(SETTING, derived));
    new SentinelSetup(environment, name -> ClassUtils.isPresent(name, null)).addTo(context);
  }
}
