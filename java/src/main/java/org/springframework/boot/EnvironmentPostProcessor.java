package org.springframework.boot;

import org.springframework.core.env.ConfigurableEnvironment;

/** Declares Boot 4's interface for the compiler, which has only Boot 3. The jar leaves it out. */
public interface EnvironmentPostProcessor {
  /** Changes the environment before the application's context exists. */
  void postProcessEnvironment(ConfigurableEnvironment environment, SpringApplication application);
}
