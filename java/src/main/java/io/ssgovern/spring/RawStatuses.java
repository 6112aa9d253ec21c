package io.ssgovern.spring;

import java.util.Collections;
import java.util.Map;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/**
 * Under Spring 5, any listener of the balancer, such as {@link Ejections}, makes WebClient fail on
 * a status that has no name. This default prevents that, unless the application has a listener of
 * its own, which may read the named status.
 */
final class RawStatuses implements BeanFactoryPostProcessor {
  private static final Map<String, Object> DEFAULT =
      Collections.singletonMap(
          "spring.cloud.loadbalancer.use-raw-status-code-in-response-data", true);

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    for (String name : beans.getBeanNamesForType(LoadBalancerLifecycle.class, true, false)) {
      if (!name.startsWith(RawStatuses.class.getPackage().getName())) {
        return;
      }
    }
    beans
        .getBean("environment", ConfigurableEnvironment.class)
        .getPropertySources()
        .addLast(new MapPropertySource("ssGovernDefaults", DEFAULT));
  }
}
