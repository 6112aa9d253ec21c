package io.ssgovern.spring.startup;

import io.ssgovern.spring.settings.AlibabaSettings;
import io.ssgovern.spring.settings.NacosItems;
import io.ssgovern.spring.settings.Settings;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.ConfigurableEnvironment;

/**
 * Logs the settings that have outlived Nacos's configuration client and Sentinel.
 *
 * <p>An initializer, because a bean that lacks its configuration may fail the start. It runs after
 * {@link AutoSetup}.
 */
final class LeftoverCheck implements ApplicationContextInitializer<ConfigurableApplicationContext> {
  @Override
  public void initialize(ConfigurableApplicationContext context) {
    ConfigurableEnvironment environment = context.getEnvironment();
    if ("false".equalsIgnoreCase(Settings.text(environment, "ssgovern.enabled"))
        || environment.getPropertySources().contains("bootstrap")) {
      return;
    }
    Log log = LogFactory.getLog(LeftoverCheck.class);
    List<String> missing = NacosItems.missingImports(environment);
    if (!missing.isEmpty()) {
      log.error(
          "this application requests configuration from Nacos's client, which it no longer has, and"
              + " starts without it: write spring.config.import="
              + String.join(",", missing)
              + " in application.yml, or remove that import and spring.cloud.nacos.config");
    }
    AlibabaSettings.warnings(environment).forEach(log::warn);
  }
}
