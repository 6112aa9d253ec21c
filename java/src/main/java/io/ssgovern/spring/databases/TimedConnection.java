package io.ssgovern.spring.databases;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.Statement;
import java.util.stream.Stream;
import org.springframework.util.ClassUtils;

/**
 * A connection whose statements are timed.
 *
 * <p>Its proxies have the public interfaces of their targets, and {@code unwrap} reaches the
 * target. Result sets are the driver's own, so reading them costs nothing more.
 */
final class TimedConnection implements InvocationHandler {
  private static final ClassValue<Class<?>[]> INTERFACES =
      new ClassValue<Class<?>[]>() {
        @Override
        protected Class<?>[] computeValue(Class<?> type) {
          return Stream.of(ClassUtils.getAllInterfacesForClass(type))
              .filter(face -> Modifier.isPublic(face.getModifiers()) && isProxiable(type, face))
              .toArray(Class<?>[]::new);
        }
      };

  private final Connection target;
  private final JdbcCalls calls;
  private String database;

  private TimedConnection(Connection target, JdbcCalls calls) {
    this.target = target;
    this.calls = calls;
  }

  static Object of(Connection connection, JdbcCalls calls) {
    boolean isTimed = unwrapped(connection) != connection;
    return isTimed ? connection : proxyOf(connection, new TimedConnection(connection, calls));
  }

  /** Returns the target of a timed connection, and anything else as it is. */
  static Object unwrapped(Object value) {
    boolean isProxy = value instanceof Connection && value instanceof Proxy;
    InvocationHandler handler = isProxy ? Proxy.getInvocationHandler(value) : null;
    return handler instanceof TimedConnection ? ((TimedConnection) handler).target : value;
  }

  @Override
  public Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
    Object result = pass(proxy, target, method, arguments);
    if (result instanceof Statement && method.getReturnType().isInterface()) {
      return proxyOf(result, new TimedStatement(proxy, result, sqlIn(arguments)));
    }
    return result;
  }

  private final class TimedStatement implements InvocationHandler {
    private final Object connection;
    private final Object statement;

    /** The prepared statement, or else the last one that was added to the batch. */
    private String sql;

    TimedStatement(Object connection, Object statement, String sql) {
      this.connection = connection;
      this.statement = statement;
      this.sql = sql;
    }

    @Override
    public Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
      String name = method.getName();
      if (name.startsWith("execute") && calls.isOn()) {
        return execute(proxy, method, arguments);
      } else if (name.equals("addBatch") && arguments != null) {
        sql = sqlIn(arguments);
      }
      Object result = pass(proxy, statement, method, arguments);
      return name.equals("getConnection") && result == target ? connection : result;
    }

    private Object execute(Object proxy, Method method, Object[] arguments) throws Throwable {
      // Not sooner, because a lazy connection would have to connect for it.
      database = database == null ? calls.databaseOf(target) : database;
      JdbcCalls.Execution execution =
          calls.start(database, arguments == null ? sql : sqlIn(arguments));
      Throwable failure = null;
      try {
        return pass(proxy, statement, method, arguments);
      } catch (Throwable thrown) {
        failure = thrown;
        throw thrown;
      } finally {
        execution.end(failure);
      }
    }
  }

  private static Object pass(Object proxy, Object to, Method method, Object[] arguments)
      throws Throwable {
    if (method.getDeclaringClass() == Object.class && method.getName().equals("equals")) {
      return proxy == arguments[0] || to.equals(unwrapped(arguments[0]));
    }
    try {
      return method.invoke(to, arguments);
    } catch (InvocationTargetException e) {
      throw e.getCause();
    }
  }

  private static String sqlIn(Object[] arguments) {
    return arguments != null && arguments[0] instanceof String ? (String) arguments[0] : null;
  }

  private static Object proxyOf(Object target, InvocationHandler handler) {
    Class<?> type = target.getClass();
    return Proxy.newProxyInstance(type.getClassLoader(), INTERFACES.get(type), handler);
  }

  /** Returns false for a sealed interface, and for one that the class's loader does not see. */
  private static boolean isProxiable(Class<?> type, Class<?> face) {
    try {
      Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {face}, (a, b, c) -> null);
      return true;
    } catch (IllegalArgumentException refused) {
      return false;
    }
  }
}
