package io.ssgovern.spring.startup;

import io.ssgovern.spring.settings.Settings;
import java.util.Collections;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;

/**
 * Turns off the retries of Spring's balancer, which would multiply with those of call rules.
 *
 * <p>An initializer, because Spring's conditions read the setting before any bean exists.
 */
final class LoadBalancerRetryDisabler
    implements ApplicationContextInitializer<ConfigurableApplicationContext> {

  private static final String SPRINGS = "spring.cloud.loadbalancer.retry.enabled";

  @Override
  public void initialize(ConfigurableApplicationContext context) {
    if (Settings.isEnabled(context.getEnvironment())) {
      LogFactory.getLog(LoadBalancerRetryDisabler.class)
          .info(
              "call rules decide which failed calls are retried, instead of"
                  + " spring.cloud.loadbalancer.retry, Feign's Retryer and the reactive gateway's"
                  + " Retry filter");
      context
          .getEnvironment()
          .getPropertySources()
          .addFirst(
              new MapPropertySource("ssGovernRetries", Collections.singletonMap(SPRINGS, "false")));
    }
  }
}
