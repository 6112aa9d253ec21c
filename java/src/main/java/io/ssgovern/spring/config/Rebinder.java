package io.ssgovern.spring.config;

import io.ssgovern.spring.settings.SpringDefaults;
import java.lang.reflect.Modifier;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.StringJoiner;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindHandlerAdvisor;
import org.springframework.boot.context.properties.bind.AbstractBindHandler;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.util.ClassUtils;

/**
 * Binds the {@code @ConfigurationProperties} beans that a change touches again, in place of Spring
 * Cloud's own rebinder.
 *
 * <p>That one binds every bean, and some versions of it first reset the bean to its constructor's
 * values. Readers would see those, and values that code has set would be lost.
 */
final class Rebinder {
  private static final ThreadLocal<Boolean> IS_REBINDING = new ThreadLocal<>();

  private final ConfigurableApplicationContext context;
  private final ConfigurableListableBeanFactory beans;
  private final BindingPoints bindings;

  Rebinder(ConfigurableApplicationContext context, BindingPoints bindings) {
    this.context = context;
    this.bindings = bindings;
    beans = context.getBeanFactory();
  }

  /** Returns the advice for Spring's binder, which changes nothing outside {@link #rebind}. */
  static ConfigurationPropertiesBindHandlerAdvisor advisor() {
    return usual -> IS_REBINDING.get() == null ? usual : new CopyOnWrite(usual);
  }

  /** Binds the beans, and then publishes the change to all listeners but Spring's rebinder. */
  void rebind(EnvironmentDiff change) {
    String key = SpringDefaults.NEVER_REFRESHABLE;
    StringJoiner skipped = new StringJoiner(",");
    skipped.add(context.getEnvironment().getProperty(key, SpringDefaults.HIKARI));
    for (BindingPoints.Prefixed prefixed : bindings.prefixed) {
      Object bean = beans.containsSingleton(prefixed.name) ? beans.getBean(prefixed.name) : null;
      if (bean != null) {
        // Spring Cloud 2021 knows only the names of classes.
        skipped.add(prefixed.name).add(targetOf(bean).getClass().getName());
        if (!prefixed.isFixed && change.touches(prefixed.prefix)) {
          initializeAgain(beans, prefixed.name);
        }
      }
    }
    MutablePropertySources sources = context.getEnvironment().getPropertySources();
    sources.addFirst(new MapPropertySource(key, Collections.singletonMap(key, skipped.toString())));
    try {
      context.publishEvent(new EnvironmentChangeEvent(context, change.keys));
    } finally {
      sources.remove(key);
    }
  }

  /** Binds a singleton in place, without resetting it. */
  static void initializeAgain(ConfigurableListableBeanFactory beans, String name) {
    Object bean = targetOf(beans.getBean(name));
    IS_REBINDING.set(true);
    try {
      beans.destroyBean(bean);
      beans.initializeBean(bean, name);
    } finally {
      IS_REBINDING.remove();
    }
  }

  private static Object targetOf(Object bean) {
    Object proxied = AopProxyUtils.getSingletonTarget(bean);
    return proxied == null ? bean : proxied;
  }

  /**
   * Spring's binder empties and refills a bean's collection in place, and only then calls its
   * setter. This gives it a copy to do that in, if there is a setter.
   */
  private static final class CopyOnWrite extends AbstractBindHandler {
    private final Map<ConfigurationPropertyName, Class<?>> types = new HashMap<>();

    CopyOnWrite(BindHandler parent) {
      super(parent);
    }

    @Override
    public <T> Bindable<T> onStart(
        ConfigurationPropertyName name, Bindable<T> target, BindContext context) {
      Class<?> type = target.getType().toClass();
      types.put(name, type);
      Supplier<T> own = target.getValue();
      boolean isCopied =
          own != null
              && (Collection.class.isAssignableFrom(type) || Map.class.isAssignableFrom(type))
              && hasSetter(name);
      return super.onStart(
          name, isCopied ? target.withSuppliedValue(() -> copyOf(own.get())) : target, context);
    }

    private boolean hasSetter(ConfigurationPropertyName name) {
      Class<?> owner = name.isEmpty() ? null : types.get(name.getParent());
      String setter = "set" + name.getLastElement(ConfigurationPropertyName.Form.UNIFORM);
      return owner != null
          && Stream.of(owner.getMethods())
              .anyMatch(
                  method ->
                      method.getParameterCount() == 1 && method.getName().equalsIgnoreCase(setter));
    }

    /**
     * Keeps the class, as Spring does. It then replaces a collection's elements, but merges a map.
     */
    @SuppressWarnings("unchecked")
    private static <T> T copyOf(T own) {
      if (own == null
          || !Modifier.isPublic(own.getClass().getModifiers())
          || !ClassUtils.hasConstructor(own.getClass())) {
        return own;
      }
      T copy = (T) BeanUtils.instantiateClass(own.getClass());
      if (own instanceof Map) {
        ((Map<Object, Object>) copy).putAll((Map<?, ?>) own);
      }
      return copy;
    }
  }
}
