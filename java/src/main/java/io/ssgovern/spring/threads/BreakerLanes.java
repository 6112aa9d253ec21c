package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.CallContext;
import java.lang.reflect.Modifier;
import java.util.function.Function;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.cloud.client.circuitbreaker.CircuitBreaker;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;

/**
 * Carries the lane into the work of Spring Cloud's circuit breakers, which includes Feign's calls.
 * Resilience4j runs that work in pools of its own, so the work is wrapped instead of the pools.
 */
public final class BreakerLanes implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return bean instanceof CircuitBreakerFactory ? advised(bean, BreakerLanes::create) : bean;
  }

  /** A subclass, because applications inject a factory by its own class. */
  private static Object advised(Object target, MethodInterceptor advice) {
    if (Modifier.isFinal(target.getClass().getModifiers())) {
      LogFactory.getLog(BreakerLanes.class)
          .warn("the threads of " + target.getClass() + " lose the lane, as the class is final");
      return target;
    }
    ProxyFactory proxies = new ProxyFactory(target);
    proxies.setProxyTargetClass(true);
    proxies.addAdvice(advice);
    return proxies.getProxy(target.getClass().getClassLoader());
  }

  private static Object create(MethodInvocation call) throws Throwable {
    Object created = call.proceed();
    if (!(created instanceof CircuitBreaker)) {
      return created;
    }
    // Feign creates a breaker for each call, so a proxy is built only where the type demands it.
    return call.getMethod().getReturnType() == CircuitBreaker.class
        ? new Carrying((CircuitBreaker) created)
        : advised(created, BreakerLanes::run);
  }

  private static Object run(MethodInvocation call) throws Throwable {
    if ("run".equals(call.getMethod().getName())) {
      call.getArguments()[0] = carry((Supplier<?>) call.getArguments()[0]);
    }
    return call.proceed();
  }

  private static <T> Supplier<T> carry(Supplier<T> work) {
    CallContext context = CallContextHolder.context();
    return () -> CallContextHolder.within(context == CallContext.NONE ? null : context, work);
  }

  private static final class Carrying implements CircuitBreaker {
    private final CircuitBreaker breaker;

    Carrying(CircuitBreaker breaker) {
      this.breaker = breaker;
    }

    @Override
    public <T> T run(Supplier<T> work) {
      return breaker.run(carry(work));
    }

    @Override
    public <T> T run(Supplier<T> work, Function<Throwable, T> fallback) {
      return breaker.run(carry(work), fallback);
    }
  }
}
