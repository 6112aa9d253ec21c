package io.ssgovern.spring.config;

import org.springframework.boot.EnvironmentPostProcessor;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.core.env.ConfigurableEnvironment;

/** The same as {@link ItemPostProcessor}, whose interface Boot 4 has moved to another package. */
public final class Boot4ItemPostProcessor implements EnvironmentPostProcessor, Ordered {
  @Override
  public int getOrder() {
    return ConfigDataEnvironmentPostProcessor.ORDER + 1;
  }

  @Override
  public void postProcessEnvironment(
      ConfigurableEnvironment environment, SpringApplication application) {
    LibraryLogLevel.addDefault(environment);
    ItemLoader.loadEarly(environment, application);
  }
}
