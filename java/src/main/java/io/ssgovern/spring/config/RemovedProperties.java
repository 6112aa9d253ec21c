package io.ssgovern.spring.config;

import java.beans.PropertyDescriptor;
import java.util.Collection;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.BeansException;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.core.env.Environment;

/**
 * Gives a bean its default back when a property is removed, as after an abandoned trial.
 *
 * <p>Spring's refresh sets only the properties that exist. The default comes from a copy, so it is
 * unknown if a {@code @Bean} method may have set another, or if the field is static.
 */
final class RemovedProperties {
  private final ConfigurableListableBeanFactory beans;
  private final DryRun dryRun;

  /** The removed properties whose values some bean has kept. */
  private final Set<String> kept = new TreeSet<>();

  RemovedProperties(ConfigurableListableBeanFactory beans, DryRun dryRun) {
    this.beans = beans;
    this.dryRun = dryRun;
  }

  void apply(BindingPoints.Prefixed bean, EnvironmentDiff change) {
    Object live = bean.isFixed ? null : beans.getSingleton(bean.name);
    Object target = live == null ? null : AopProxyUtils.getSingletonTarget(live);
    for (String key : change.removed) {
      if (live != null && EnvironmentDiff.isUnder(bean.prefix, key)) {
        apply(bean, target == null ? live : target, key, change);
      }
    }
  }

  private void apply(
      BindingPoints.Prefixed bean, Object live, String removed, EnvironmentDiff change) {
    int start = bean.prefix.getNumberOfElements();
    String key = removed;
    try {
      // Binding merges a map, but replaces a list as a whole. Both can have numbers in brackets.
      boolean isEntry = isInMap(live, ConfigurationPropertyName.adapt(removed, '.'), start);
      key = isEntry ? removed : removed.replaceFirst("\\[\\d+].*", "");
      // Two keys of a map may be one property's name, such as A_1 and a1.
      if (!isEntry && isSet(key, change.after)) {
        return;
      }
      ConfigurationPropertyName name = ConfigurationPropertyName.adapt(key, '.');
      if (bean.hasFactory
          || bean.hasStaticSetters
          || !reset(live, dryRun.copy(bean, change.after), name, start)) {
        kept.add(key);
      }
    } catch (BindException | BeansException | UnsupportedOperationException e) {
      kept.add(key);
    }
  }

  /** Whether the elements of a name from {@code index} on lead into a map before any list. */
  private static boolean isInMap(Object live, ConfigurationPropertyName name, int index) {
    if (live == null || live instanceof Map || index >= name.getNumberOfElements()) {
      return live instanceof Map;
    }
    BeanWrapper wrapper = new BeanWrapperImpl(live);
    String property = propertyOf(wrapper, name, index);
    return property != null
        && wrapper.isReadableProperty(property)
        && isInMap(wrapper.getPropertyValue(property), name, index + 1);
  }

  /** Returns the bean's property that an element of a name stands for, or null. */
  private static String propertyOf(BeanWrapper bean, ConfigurationPropertyName name, int index) {
    String wanted = name.getElement(index, ConfigurationPropertyName.Form.UNIFORM);
    return Stream.of(bean.getPropertyDescriptors())
        .map(PropertyDescriptor::getName)
        .filter(propertyName -> propertyName.replace("_", "").equalsIgnoreCase(wanted))
        .findAny()
        .orElse(null);
  }

  /** Returns the removed properties that a bean still has. */
  Set<String> kept(Environment environment) {
    kept.removeIf(key -> isSet(key, environment));
    return kept;
  }

  /** Copies what the elements of a name from {@code index} on stand for. Returns whether it did. */
  @SuppressWarnings("unchecked")
  private static boolean reset(
      Object live, Object copy, ConfigurationPropertyName name, int index) {
    if (live instanceof Map && copy instanceof Map) {
      ((Map<Object, Object>) live).putAll((Map<?, ?>) copy);
      ((Map<?, ?>) live).keySet().retainAll(((Map<?, ?>) copy).keySet());
      return true;
    } else if (live instanceof Collection && copy instanceof Collection) {
      ((Collection<?>) live).clear();
      ((Collection<Object>) live).addAll((Collection<?>) copy);
      return true;
    } else if (live == null || copy == null || index >= name.getNumberOfElements()) {
      return false;
    }
    BeanWrapper wrapper = new BeanWrapperImpl(live);
    String property = propertyOf(wrapper, name, index);
    if (property == null) {
      // The bean never had it.
      return true;
    }
    Object initial = new BeanWrapperImpl(copy).getPropertyValue(property);
    boolean isLast = index + 1 == name.getNumberOfElements();
    if (wrapper.isWritableProperty(property) && (isLast || initial == null)) {
      wrapper.setPropertyValue(property, initial);
      return true;
    }
    // Other beans may hold a nested object, so it stays the same one.
    return reset(wrapper.getPropertyValue(property), initial, name, index + 1);
  }

  private static boolean isSet(String key, Environment environment) {
    ConfigurationPropertyName name = ConfigurationPropertyName.adapt(key, '.');
    for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
      if (source.getConfigurationProperty(name) != null
          || source.containsDescendantOf(name) == ConfigurationPropertyState.PRESENT) {
        return true;
      }
    }
    return false;
  }
}
