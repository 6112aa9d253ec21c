package io.ssgovern.spring;

import java.util.HashMap;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** Replaces defaults of older Spring releases. Any setting of the application overrides these. */
final class Defaults implements BeanFactoryPostProcessor {
  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    Map<String, Object> defaults = new HashMap<>();
    // Before Boot 3.4, the web server cuts off the calls that are under way after a drain.
    defaults.put("server.shutdown", "graceful");
    // Under Spring 5, a listener such as Ejections makes WebClient fail on a status without a
    // name. But a listener of the application's own may read the named status.
    if (Stream.of(beans.getBeanNamesForType(LoadBalancerLifecycle.class, true, false))
        .allMatch(name -> name.startsWith("io.ssgovern."))) {
      defaults.put("spring.cloud.loadbalancer.use-raw-status-code-in-response-data", true);
    }
    ConfigurableEnvironment environment =
        beans.getBean("environment", ConfigurableEnvironment.class);
    environment.getPropertySources().addLast(new MapPropertySource("ssGovernDefaults", defaults));
  }
}
