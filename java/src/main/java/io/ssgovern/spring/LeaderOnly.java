package io.ssgovern.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Runs a bean's method only in the process that leads its service. Elsewhere, a call does nothing.
 *
 * <pre>
 * &#64;LeaderOnly
 * &#64;Scheduled(fixedDelay = 60_000)
 * public void sendReminders() { ... }
 * </pre>
 *
 * <p>The method must return void. A handover waits for a running call, but the loss of the lease
 * does not interrupt it: see {@link Leadership}. As with {@code Transactional}, a call from the
 * bean itself is not intercepted.
 */
@Documented
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
public @interface LeaderOnly {}
