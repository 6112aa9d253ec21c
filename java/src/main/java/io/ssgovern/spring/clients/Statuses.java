package io.ssgovern.spring.clients;

import java.lang.reflect.Method;
import java.util.function.ToIntFunction;
import org.springframework.util.ReflectionUtils;

/** Reads the status of a response, for which Spring 5 and 7 have no method in common. */
public final class Statuses {
  private Statuses() {}

  /** {@code raw} is Spring 5's method, and {@code coded} returns a later HttpStatusCode. */
  public static <T> ToIntFunction<T> reader(Class<T> type, String raw, String coded) {
    Method old = ReflectionUtils.findMethod(type, raw);
    if (old != null) {
      return response -> orZero(ReflectionUtils.invokeMethod(old, response));
    }
    Method code = ReflectionUtils.findMethod(type, coded);
    Method value = ReflectionUtils.findMethod(code.getReturnType(), "value");
    return response -> {
      Object status = ReflectionUtils.invokeMethod(code, response);
      return status == null ? 0 : (Integer) ReflectionUtils.invokeMethod(value, status);
    };
  }

  /** A server's response has no status until one is set. */
  private static int orZero(Object status) {
    return status == null ? 0 : (Integer) status;
  }
}
