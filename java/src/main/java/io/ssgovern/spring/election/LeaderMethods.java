package io.ssgovern.spring.election;

import io.ssgovern.spring.LeaderOnly;
import io.ssgovern.spring.settings.StartupException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.autoproxy.AbstractBeanFactoryAwareAdvisingPostProcessor;
import org.springframework.aop.support.ComposablePointcut;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMethodMatcher;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Finds and checks the methods with {@link LeaderOnly}, and intercepts their calls.
 *
 * <p>It is a post-processor, as that of {@code Async} is. With a plain advisor, Spring would
 * schedule the unwrapped method of a bean that is part of a circular reference.
 */
@SuppressWarnings("serial") // Spring's base class is serializable, but a bean is never serialized
final class LeaderMethods extends AbstractBeanFactoryAwareAdvisingPostProcessor {
  private static final Pattern SPRINGS_OWN = Pattern.compile("org\\.springframework\\.");

  /** Done once a bean has such a method. Other applications take no part in an election. */
  final CompletableFuture<Void> found = new CompletableFuture<>();

  /** Null until the election's bean exists. */
  volatile Candidate candidate;

  private final boolean canElect;

  LeaderMethods(boolean canElect) {
    this.canElect = canElect;
    advisor =
        new DefaultPointcutAdvisor(
            new ComposablePointcut(
                this::hasMethods, new AnnotationMethodMatcher(LeaderOnly.class, true)),
            (MethodInterceptor) this::intercept);
    setProxyTargetClass(true);
    // A skipped call opens no transaction, and an asynchronous one is checked in its own thread.
    setBeforeExistingAdvisors(true);
    setOrder(LOWEST_PRECEDENCE - 10);
  }

  private Object intercept(MethodInvocation call) throws Throwable {
    if (Term.isRunning()) {
      // A nested call is part of the job that has made it.
      return call.proceed();
    }
    return candidate == null ? null : candidate.runIfLeader(call);
  }

  private boolean hasMethods(Class<?> type) {
    Set<Method> methods;
    try {
      if (SPRINGS_OWN.matcher(type.getName()).lookingAt()) {
        return false;
      }
      ReflectionUtils.MethodFilter isMarked =
          method -> AnnotatedElementUtils.hasAnnotation(method, LeaderOnly.class);
      methods = MethodIntrospector.selectMethods(type, isMarked);
    } catch (IllegalStateException | LinkageError e) {
      // A library's bean may name optional classes that are absent.
      LogFactory.getLog(LeaderMethods.class).debug("cannot read the methods of " + type, e);
      return false;
    }
    methods.forEach(this::add);
    return !methods.isEmpty();
  }

  private void add(Method method) {
    String name = "@LeaderOnly on " + method.getDeclaringClass().getName() + "." + method.getName();
    int hidden = method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL);
    if (hidden != 0 || method.getReturnType() != void.class) {
      throw new StartupException(
          name + " cannot take effect",
          "Let the method return void, and make it neither private, static nor final.");
    } else if (!canElect) {
      throw new StartupException(
          name + " needs spring.cloud.discovery.enabled=true",
          "Turn discovery on. To run the method without an election, as in a test, set"
              + " ssgovern.enabled=false.");
    }
    found.complete(null);
  }
}
