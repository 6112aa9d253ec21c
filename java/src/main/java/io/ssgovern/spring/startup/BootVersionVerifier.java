package io.ssgovern.spring.startup;

import io.ssgovern.spring.settings.StartupException;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.ClassUtils;

/** Stops an application whose Spring Boot is too old, because it would skip the starter. */
final class BootVersionVerifier
    implements ApplicationContextInitializer<ConfigurableApplicationContext> {
  @Override
  public void initialize(ConfigurableApplicationContext context) {
    String since27 = "org.springframework.boot.autoconfigure.AutoConfiguration";
    if (!ClassUtils.isPresent(since27, context.getClassLoader())) {
      throw new StartupException(
          "ss-govern's starter needs Spring Boot 2.7 or later",
          "Upgrade Spring Boot, or keep the Nacos or Eureka starter and point it at the nodes.");
    }
  }
}
