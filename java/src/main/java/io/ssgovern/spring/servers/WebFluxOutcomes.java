package io.ssgovern.spring.servers;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.List;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.framework.AbstractAdvisingBeanPostProcessor;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.core.Ordered;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.reactive.HandlerResult;
import org.springframework.web.reactive.HandlerResultHandler;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/**
 * Shows a request what its controller in WebFlux has thrown or returned. It is the first handler of
 * every result, and passes each on to the one that Spring would have chosen.
 */
final class WebFluxOutcomes implements HandlerResultHandler, Ordered {
  /** Spring handles the result of an exception handler at once, in the thread that has run it. */
  private static final ThreadLocal<Throwable> ANSWERED = new ThreadLocal<>();

  private final FailurePolicy policy;
  private final Supplier<List<HandlerResultHandler>> others;

  WebFluxOutcomes(FailurePolicy policy, ObjectProvider<HandlerResultHandler> all) {
    this.policy = policy;
    others =
        SingletonSupplier.of(
            () ->
                all.orderedStream()
                    .filter(handler -> handler != this)
                    .collect(Collectors.toList()));
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public boolean supports(HandlerResult result) {
    return handlerOf(result) != null;
  }

  @Override
  public Mono<Void> handleResult(ServerWebExchange exchange, HandlerResult result) {
    Throwable answered = ANSWERED.get();
    ANSWERED.remove();
    HandlerResultHandler next = handlerOf(result);
    IncomingRequest incoming = exchange.getAttribute(IncomingRequest.ATTRIBUTE);
    if (incoming == null) {
      return next.handleResult(exchange, result);
    } else if (result.getHandler() instanceof HandlerMethod
        && ((HandlerMethod) result.getHandler()).hasMethodAnnotation(ExceptionHandler.class)) {
      incoming.raised(answered);
      return next.handleResult(exchange, result);
    }
    return next.handleResult(exchange, policy.judgesResults() ? watched(result, incoming) : result)
        .doOnError(incoming::raised);
  }

  private HandlerResultHandler handlerOf(HandlerResult result) {
    for (HandlerResultHandler handler : others.get()) {
      if (handler.supports(result)) {
        return handler;
      }
    }
    return null;
  }

  private static HandlerResult watched(HandlerResult result, IncomingRequest incoming) {
    Object value = result.getReturnValue();
    if (!(value instanceof Mono)) {
      incoming.returned(value);
      return result;
    }
    Mono<?> seen = ((Mono<?>) value).doOnNext(incoming::returned);
    return new HandlerResult(
        result.getHandler(), seen, result.getReturnTypeSource(), result.getBindingContext());
  }

  /**
   * Intercepts the exception handlers of each advice. If a controller throws instead of returning a
   * failed publisher, WebFlux shows the exception to nothing else.
   */
  static final class Advising extends AbstractAdvisingBeanPostProcessor {
    private static final long serialVersionUID = 1;

    Advising() {
      setProxyTargetClass(true);
      advisor =
          new DefaultPointcutAdvisor(
              new AnnotationMatchingPointcut(ControllerAdvice.class, ExceptionHandler.class, true),
              (MethodInterceptor) Advising::intercept);
    }

    /** A proxy would run a private or final handler without the fields of its bean. */
    @Override
    protected boolean isEligible(Class<?> type) {
      return super.isEligible(type)
          && !Modifier.isFinal(type.getModifiers())
          && Stream.of(type.getDeclaredConstructors())
              .anyMatch(constructor -> !Modifier.isPrivate(constructor.getModifiers()))
          && Stream.of(ReflectionUtils.getAllDeclaredMethods(type)).noneMatch(Advising::isSealed);
    }

    private static boolean isSealed(Method method) {
      return method.isAnnotationPresent(ExceptionHandler.class)
          && (method.getModifiers() & (Modifier.PRIVATE | Modifier.FINAL)) != 0;
    }

    private static Object intercept(MethodInvocation call) throws Throwable {
      Object answer = call.proceed();
      Stream<Object> thrown = Stream.of(call.getArguments()).filter(Throwable.class::isInstance);
      ANSWERED.set((Throwable) thrown.findFirst().orElse(null));
      return answer;
    }
  }
}
