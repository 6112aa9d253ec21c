package io.ssgovern.spring.messages;

import io.ssgovern.spring.internals.LibraryInternals;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.SmartLifecycle;

/**
 * Hooks into the beans of a messaging library twice: when each is created, and before the listeners
 * start. In between, applications often set their own interceptors, which replaces ours.
 */
abstract class MessageHook implements BeanPostProcessor, SmartLifecycle {
  static final Log LOG = LogFactory.getLog(MessageHook.class);

  /** Null if the hook needs none. */
  final LibraryInternals internals;

  private final ListableBeanFactory beans;
  private final Class<?>[] types;
  private volatile boolean isRunning;

  MessageHook(ListableBeanFactory beans, LibraryInternals internals, Class<?>... types) {
    this.internals = internals;
    if (internals != null) {
      internals.check();
    }
    this.beans = beans;
    this.types = types;
  }

  /** Adds the hook to a bean of one of the types, unless it is there. Ignores other objects. */
  abstract void hook(Object bean, String name);

  @Override
  public final Object postProcessBeforeInitialization(Object bean, String name) {
    try {
      Object target = AopProxyUtils.getSingletonTarget(bean);
      hook(target == null ? bean : target, name);
    } catch (IllegalStateException | IllegalArgumentException | LinkageError e) {
      LOG.warn("the messages of " + name + " lose their lane: its library's version is unknown", e);
    }
    return bean;
  }

  @Override
  public final void start() {
    for (Class<?> type : types) {
      beans
          .getBeansOfType(type, false, false)
          .forEach((name, bean) -> postProcessBeforeInitialization(bean, name));
    }
    isRunning = true;
  }

  @Override
  public final void stop() {
    isRunning = false;
  }

  @Override
  public final boolean isRunning() {
    return isRunning;
  }

  @Override
  public final int getPhase() {
    return Integer.MIN_VALUE;
  }

  /** For a property that has a setter, but no public getter in some version of its library. */
  final <T> T read(Object bean, String field, Class<T> type) {
    return type.cast(internals.read(bean, field));
  }
}
