package io.ssgovern.spring.databases;

import io.ssgovern.spring.internals.LibraryInternals;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.RawTargetAccess;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopConfigException;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.context.event.EventListener;
import org.springframework.core.InfrastructureProxy;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Gives a data source a proxy of its own class, whose connections time their statements.
 *
 * <p>A data source that such a proxy might break stays as it is.
 */
final class DataSourceProxies implements MethodInterceptor {
  /**
   * Makes Spring's transactions treat a proxy and its target as one resource. Without {@link
   * RawTargetAccess}, the proxy would return itself instead of its target.
   */
  public interface SameResource extends InfrastructureProxy, RawTargetAccess {
    @Override
    Object getWrappedObject();
  }

  private final JdbcCalls calls;
  private final DataSource target;

  /** Whether the target is Hikari's, and the proxy has no copy of its pool yet. */
  private volatile boolean lacksPool;

  private DataSourceProxies(JdbcCalls calls, DataSource target) {
    this.calls = calls;
    this.target = target;
  }

  static Object of(DataSource bean, String name, JdbcCalls calls) {
    DataSourceProxies advice = new DataSourceProxies(calls, bean);
    if (bean instanceof Advised && !((Advised) bean).isFrozen()) {
      ((Advised) bean).addAdvice(0, advice);
      return bean;
    }
    String obstacle = obstacleIn(bean.getClass());
    if (obstacle == null) {
      ProxyFactory factory = new ProxyFactory(bean);
      factory.setProxyTargetClass(true);
      factory.addInterface(SameResource.class);
      factory.addAdvice(advice);
      try {
        Object proxy = factory.getProxy(loaderFor(bean.getClass()));
        advice.lacksPool = isHikari(bean.getClass()) && LibraryInternals.HIKARI_POOL.check();
        advice.maybeCopyPool(proxy);
        return proxy;
      } catch (AopConfigException e) {
        obstacle = "its class cannot be extended: " + e.getMostSpecificCause();
      }
    }
    LogFactory.getLog(DataSourceProxies.class)
        .info("not recording statements at the bean " + name + ": " + obstacle);
    return bean;
  }

  @Override
  public Object invoke(MethodInvocation call) throws Throwable {
    Method method = call.getMethod();
    if (method.getDeclaringClass() == SameResource.class) {
      return target;
    }
    // Hikari evicts only the connections of its own class.
    Object[] arguments = call.getArguments();
    for (int index = 0; index < arguments.length; index++) {
      arguments[index] = TimedConnection.unwrapped(arguments[index]);
    }
    Object result = call.proceed();
    if (result == null || !method.getName().equals("getConnection")) {
      return result;
    }
    maybeCopyPool(((ProxyMethodInvocation) call).getProxy());
    boolean fits = method.getReturnType() == Connection.class;
    return fits ? TimedConnection.of((Connection) result, calls) : result;
  }

  /** Only its own loader can extend a non-public class, and Tomcat's threads use another one. */
  private static ClassLoader loaderFor(Class<?> type) {
    ClassLoader own = type.getClassLoader();
    return ClassUtils.isVisible(SameResource.class, own) ? own : ClassUtils.getDefaultClassLoader();
  }

  private void maybeCopyPool(Object proxy) {
    Object pool = lacksPool ? LibraryInternals.HIKARI_POOL.read(target, "pool") : null;
    if (pool != null) {
      LibraryInternals.HIKARI_POOL.write(proxy, "pool", pool);
      lacksPool = false;
    }
  }

  private static boolean isHikari(Class<?> type) {
    return type != null
        && (type.getName().equals("com.zaxxer.hikari.HikariDataSource")
            || isHikari(type.getSuperclass()));
  }

  private static String obstacleIn(Class<?> type) {
    if (Modifier.isFinal(type.getModifiers())) {
      return "its class is final";
    } else if (Stream.of(type.getFields()).anyMatch(field -> !isStatic(field.getModifiers()))) {
      return "its class has public fields";
    }
    for (Method method : ReflectionUtils.getAllDeclaredMethods(type)) {
      if (Modifier.isPrivate(method.getModifiers())
          && Stream.of(Scheduled.class, EventListener.class)
              .anyMatch(mark -> AnnotatedElementUtils.hasAnnotation(method, mark))) {
        return "Spring could not call its private method " + method.getName() + " through a proxy";
      }
    }
    for (Method method : type.getMethods()) {
      int modifiers = method.getModifiers();
      boolean isOwn = method.getDeclaringClass() != Object.class && !isStatic(modifiers);
      if (isOwn && Modifier.isFinal(modifiers)) {
        return "its method " + method.getName() + " is final";
      } else if (method.getName().equals("getConnection")
          && method.getReturnType() != Connection.class) {
        return "it returns connections of its own class";
      }
    }
    return null;
  }

  private static boolean isStatic(int modifiers) {
    return Modifier.isStatic(modifiers);
  }
}
