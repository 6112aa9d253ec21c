package io.ssgovern.spring.startup;

import io.ssgovern.spring.settings.Settings;
import java.util.Collections;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;

/**
 * Turns off the retries of Spring's balancer where rules decide, because the two would multiply.
 *
 * <p>An initializer, because Spring's conditions read the setting before any bean exists.
 */
final class LoadBalancerRetryDisabler
    implements ApplicationContextInitializer<ConfigurableApplicationContext> {

  private static final String SPRINGS = "spring.cloud.loadbalancer.retry.enabled";

  @Override
  public void initialize(ConfigurableApplicationContext context) {
    if (Settings.isOn(context.getEnvironment(), Settings.TIMEOUTS_AND_RETRIES)) {
      LogFactory.getLog(LoadBalancerRetryDisabler.class)
          .info(
              "call rules decide which failed calls are retried, instead of"
                  + " spring.cloud.loadbalancer.retry, Feign's Retryer and the reactive gateway's"
                  + " Retry filter");
      context
          .getEnvironment()
          .getPropertySources()
          .addFirst(
              new MapPropertySource(
                  Settings.TIMEOUTS_AND_RETRIES, Collections.singletonMap(SPRINGS, "false")));
    }
  }
}
