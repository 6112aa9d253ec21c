package io.ssgovern.spring;

import java.lang.reflect.Method;

/**
 * Answers the failed calls of every Feign client that declares no fallback. Define one such bean.
 *
 * <pre>
 * &#64;Bean
 * DefaultFeignFallback unavailable() {
 *   return (method, arguments, cause) -&gt; {
 *     if (method.getReturnType() != Result.class) {
 *       throw cause;
 *     }
 *     return Result.failed("try again later");
 *   };
 * }
 * </pre>
 */
@FunctionalInterface
public interface DefaultFeignFallback {
  /** Returns the method's result, or throws what its caller gets instead. */
  Object answer(Method method, Object[] arguments, Exception cause) throws Exception;
}
