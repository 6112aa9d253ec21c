package io.ssgovern.spring.methods;

import io.ssgovern.spring.Guarded;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import java.lang.reflect.Method;
import java.util.Collections;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMethodMatcher;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.AnnotatedElementUtils;

/**
 * Checks every {@link Guarded} at start-up, also on lazy and scoped beans, and fetches its rules
 * ahead of the first call. It also finds the keys that the application supplies for limits.
 */
public final class GuardedBeans implements SmartInitializingSingleton {
  private static final Log LOG = LogFactory.getLog(GuardedBeans.class);
  private static final Pattern SPRINGS_OWN =
      Pattern.compile("org\\.springframework\\.(boot|cloud|context|web)\\.");

  private final ConfigurableListableBeanFactory beans;
  private final boolean isOn;

  public GuardedBeans(ConfigurableListableBeanFactory beans, boolean isOn) {
    this.beans = beans;
    this.isOn = isOn;
  }

  /** It runs ahead of transactions and caches, so a refused call takes no connection. */
  public static Advisor advisor(BeanFactory beans) {
    ComposablePointcut guarded =
        new ComposablePointcut(
            GuardedBeans::mayHaveGuards, new AnnotationMethodMatcher(Guarded.class, true));
    DefaultPointcutAdvisor advisor = new DefaultPointcutAdvisor(guarded, new MethodGuards(beans));
    advisor.setOrder(Ordered.LOWEST_PRECEDENCE - 10);
    return advisor;
  }

  @Override
  public void afterSingletonsInstantiated() {
    for (String name : beans.getBeanNamesForType(Object.class)) {
      annotationsOf(name)
          .forEach((method, annotation) -> adopt(name, new GuardedMethod(method, annotation)));
    }
    if (isOn) {
      beans.getBeanProvider(Follower.class).ifAvailable(this::addKeys);
    }
  }

  /** A report cannot be taken back, so this runs once all arguments are known. */
  private void addKeys(Follower follower) {
    LimitKeyBeans.addTo(follower.keys, beans);
    follower.listen(
        target -> {
          if (target.rules.limits.stream().anyMatch(limit -> !limit.keyNames.isEmpty())) {
            follower.subscriptions().forEach(service -> reportMissingKeys(follower, service));
          }
        });
  }

  private static void reportMissingKeys(Follower follower, Subscription service) {
    service.missingKeys().forEach(key -> follower.features.addMissingKey(service.service, key));
  }

  private void adopt(String bean, GuardedMethod method) {
    if (!isOn) {
      LOG.warn(method + " has no effect: it needs spring.cloud.discovery.enabled=true");
      return;
    }
    Object made = beans.getSingleton(bean);
    if (made != null && !(made instanceof Advised || made instanceof FactoryBean)) {
      throw new IllegalStateException(
          method
              + " cannot take effect: the bean was created before Spring could wrap it. If a"
              + " post-processor needs it, inject it there with @Lazy");
    }
    Follower follower = beans.getBean(Follower.class);
    follower.keys.addArguments(method.name, method.positions.keySet());
    follower.follow(method.name).block();
    follower.features.add("blocks");
  }

  /** Most beans are Spring's own, and reading their methods would slow the start. */
  private static boolean mayHaveGuards(Class<?> type) {
    return !SPRINGS_OWN.matcher(type.getName()).lookingAt();
  }

  private Map<Method, Guarded> annotationsOf(String bean) {
    try {
      Class<?> type = AutoProxyUtils.determineTargetClass(beans, bean);
      if (type != null && mayHaveGuards(type)) {
        MethodIntrospector.MetadataLookup<Guarded> lookup =
            method -> AnnotatedElementUtils.findMergedAnnotation(method, Guarded.class);
        return MethodIntrospector.selectMethods(type, lookup);
      }
    } catch (RuntimeException | LinkageError e) {
      // A library's bean may name optional classes that are absent.
      LOG.debug("cannot read the methods of " + bean, e);
    }
    return Collections.emptyMap();
  }
}
