package io.ssgovern.spring.settings;

import java.util.HashMap;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.util.ClassUtils;

/** Replaces some of Spring's defaults. Any setting of the application overrides these. */
public final class SpringDefaults implements BeanFactoryPostProcessor {
  public static final String NEVER_REFRESHABLE = "spring.cloud.refresh.never-refreshable";
  public static final String HIKARI = "com.zaxxer.hikari.HikariDataSource";

  /** The class of the connection pool that Spring leaves alone in a refresh. */
  private final String pool;

  public SpringDefaults(String pool) {
    this.pool = pool;
  }

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory beans) {
    Map<String, Object> defaults = new HashMap<>();
    // Before Boot 3.4, the web server cuts off the calls that are under way after a drain.
    defaults.put("server.shutdown", "graceful");
    // The list of services needs a node, for which a health check must not wait.
    defaults.put("spring.cloud.discovery.client.health-indicator.use-services-query", false);
    // Under Spring 5, a listener such as Ejections makes WebClient fail on a status without a
    // name. But a listener of the application's own may read the named status.
    if (Stream.of(beans.getBeanNamesForType(LoadBalancerLifecycle.class, true, false))
        .allMatch(name -> name.startsWith("ssGovern"))) {
      defaults.put("spring.cloud.loadbalancer.use-raw-status-code-in-response-data", true);
    }
    // Spring knows the pool by its class. Once a library such as datasource-micrometer has wrapped
    // it, Spring tries to bind it again, and every refresh fails. So name its beans too.
    String[] pools =
        ClassUtils.isPresent(pool, beans.getBeanClassLoader())
            ? beans.getBeanNamesForType(
                ClassUtils.resolveClassName(pool, beans.getBeanClassLoader()), true, false)
            : new String[0];
    if (pools.length > 0) {
      defaults.put(NEVER_REFRESHABLE, pool + "," + String.join(",", pools));
    }
    PropertySource<?> source =
        new MapPropertySource("ssGovernDefaults", defaults) {
          @Override
          public Object getProperty(String name) {
            Object value = super.getProperty(name);
            return value != null && NEVER_REFRESHABLE.equals(name)
                ? value + wrappersOf(pools, beans)
                : value;
          }
        };
    beans
        .getBean("environment", ConfigurableEnvironment.class)
        .getPropertySources()
        .addLast(source);
  }

  /** Spring Cloud 2021 knows only the names of classes, and a wrapper's is known only later. */
  private String wrappersOf(String[] pools, ConfigurableListableBeanFactory beans) {
    return Stream.of(pools)
        .filter(beans::containsSingleton)
        .map(beanName -> beans.getSingleton(beanName).getClass().getName())
        .filter(className -> !className.equals(pool))
        .map(className -> "," + className)
        .collect(Collectors.joining());
  }
}
