package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.CallContext;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.scheduling.annotation.AsyncAnnotationAdvisor;

/**
 * Carries the lane into {@code @Async} methods, whichever executor runs them.
 *
 * <p>Spring hands the invocation itself to the other thread, so one advice before Spring's writes
 * the lane on it, and one after reads it. Being unordered, this runs after Spring's post-processor.
 */
public final class AsyncLanes implements BeanPostProcessor {
  private static final String KEY = CallContext.class.getName();

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof Advised && !((Advised) bean).isFrozen()) {
      Advised proxy = (Advised) bean;
      Advisor[] advisors = proxy.getAdvisors();
      for (int index = advisors.length - 1; index >= 0; index--) {
        if (advisors[index] instanceof AsyncAnnotationAdvisor) {
          AsyncAnnotationAdvisor async = (AsyncAnnotationAdvisor) advisors[index];
          proxy.addAdvisor(index + 1, beside(async, AsyncLanes::arrive));
          proxy.addAdvisor(index, beside(async, AsyncLanes::leave));
        }
      }
    }
    return bean;
  }

  private static Advisor beside(AsyncAnnotationAdvisor async, MethodInterceptor advice) {
    return new DefaultPointcutAdvisor(async.getPointcut(), advice);
  }

  private static Object leave(MethodInvocation call) throws Throwable {
    ((ProxyMethodInvocation) call).setUserAttribute(KEY, CallContextHolder.context());
    return call.proceed();
  }

  private static Object arrive(MethodInvocation call) throws Throwable {
    Object carried = ((ProxyMethodInvocation) call).getUserAttribute(KEY);
    CallContext before = CallContextHolder.swap((CallContext) carried);
    try {
      return call.proceed();
    } finally {
      CallContextHolder.swap(before);
    }
  }
}
