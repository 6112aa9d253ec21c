package io.ssgovern.spring.balancer;

import java.lang.reflect.Method;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Seata's client, which the application may have under either of two package names, or lack. */
final class Seata {
  private static final List<Method> XID_GETTERS =
      Stream.of("org.apache.seata", "io.seata")
          .map(root -> root + ".core.context.RootContext")
          .filter(name -> ClassUtils.isPresent(name, null))
          .map(name -> ClassUtils.getMethod(ClassUtils.resolveClassName(name, null), "getXID"))
          .collect(Collectors.toList());

  private Seata() {}

  /** Whether this thread is in a transaction, whose header may be added only after the balancer. */
  static boolean isInTransaction() {
    for (Method getter : XID_GETTERS) {
      if (ReflectionUtils.invokeMethod(getter, null) != null) {
        return true;
      }
    }
    return false;
  }
}
