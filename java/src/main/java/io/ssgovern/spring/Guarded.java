package io.ssgovern.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Puts a bean's method under the switches, limits and breakers of a name.
 *
 * <pre>
 * &#64;Guarded(value = "mysql", fallback = "guest")
 * public User findUser(long id) { ... }
 * </pre>
 *
 * <p>A call that returns a {@code CompletableFuture}, {@code Mono} or {@code Flux} lasts until that
 * completes. A call is never interrupted or repeated. As with {@code Transactional}, a call from
 * the bean itself is not guarded.
 *
 * <p>A limit can count by an argument: {@code by: key:id} by its name, or {@code by: key:0} by its
 * position.
 */
@Documented
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface Guarded {
  /** The name that rules have as their {@code service}. */
  String value();

  /** The name that rules match as {@code rpc}. The default is the method's name. */
  String operation() default "";

  /** The exceptions that count against a breaker. */
  Class<? extends Exception>[] failures() default Exception.class;

  /**
   * A method of the same class that answers a refused call, unless the rule has its own answer. It
   * has the same return type and parameters, and may have a {@link CallRefusedException} after
   * them. It does not run when the guarded method throws.
   */
  String fallback() default "";
}
