package io.ssgovern.spring.databases;

import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.tracing.TracingAgent;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.springframework.aop.scope.ScopedObject;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.core.PriorityOrdered;
import org.springframework.util.ClassUtils;

/**
 * Hooks the beans that reach a database or Redis, unless an agent records their calls.
 *
 * <p>It has priority because other post-processors, such as Shiro's, create data sources early. It
 * depends on no bean for the same reason, and records nothing until it is connected.
 */
public final class DatabaseHooks
    implements SmartInstantiationAwareBeanPostProcessor, PriorityOrdered {
  private static final boolean HAS_AGENT =
      TracingAgent.IS_PRESENT || isPresent("org.apache.skywalking.apm.agent.SkyWalkingAgent");
  private static final boolean HAS_DRUID = isPresent("com.alibaba.druid.pool.DruidDataSource");
  private static final boolean HAS_LETTUCE =
      isPresent("io.lettuce.core.event.command.CommandListener");
  private static final boolean HAS_DATA_REDIS =
      isPresent("org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory");

  private final boolean isOn;
  private final JdbcCalls jdbc = new JdbcCalls(() -> this.recorder);

  /** The beans that a circular reference has asked for before they were initialized. */
  private final Map<String, Object> early = new ConcurrentHashMap<>();

  private volatile Recorder recorder;

  /** Changes no bean unless statements are wanted. */
  public DatabaseHooks(boolean isWanted) {
    isOn = isWanted && !HAS_AGENT;
  }

  /** Starts to record. */
  public void connect(Recorder to) {
    recorder = to;
  }

  @Override
  public int getOrder() {
    return Ordered.LOWEST_PRECEDENCE;
  }

  /** Druid's own starter opens the pool while the bean is initialized. */
  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (isOn && isDruid(bean)) {
      DruidStatements.addTo(bean, name, jdbc);
    }
    return bean;
  }

  @Override
  public Object getEarlyBeanReference(Object bean, String name) {
    if (!needsProxy(bean)) {
      return bean;
    }
    early.put(name, bean);
    return DataSourceProxies.of((DataSource) bean, name, jdbc);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (needsProxy(bean)) {
      return early.remove(name, bean) ? bean : DataSourceProxies.of((DataSource) bean, name, jdbc);
    } else if (isOn && isDruid(bean)) {
      // The product of a FactoryBean passes only this method.
      DruidStatements.addTo(bean, name, jdbc);
    } else if (isOn && HAS_LETTUCE && !(bean instanceof ScopedObject)) {
      LettuceCommands.maybeAddTo(bean, () -> recorder);
      if (HAS_DATA_REDIS) {
        RedisFactories.maybeHook(bean, name, () -> recorder);
      }
    }
    return bean;
  }

  /** A scoped proxy is left alone, because each of its targets is a bean too. */
  private boolean needsProxy(Object bean) {
    return isOn && bean instanceof DataSource && !(bean instanceof ScopedObject || isDruid(bean));
  }

  private static boolean isDruid(Object bean) {
    return HAS_DRUID && !(bean instanceof ScopedObject) && DruidStatements.isPool(bean);
  }

  private static boolean isPresent(String type) {
    return ClassUtils.isPresent(type, DatabaseHooks.class.getClassLoader());
  }
}
