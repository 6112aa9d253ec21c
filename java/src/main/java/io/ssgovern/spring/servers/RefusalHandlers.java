package io.ssgovern.spring.servers;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.settings.Libraries;
import java.lang.reflect.Method;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.reactive.DispatchExceptionHandler;
import org.springframework.web.reactive.HandlerResult;
import org.springframework.web.reactive.HandlerResultHandler;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.servlet.ModelAndView;
import reactor.core.publisher.Mono;

/** Hands refusals to the application's exception handlers, with {@code ssgovern.refusals=throw}. */
public final class RefusalHandlers {
  private static final String RESOLVER = "handlerExceptionResolver";
  private static final boolean IS_SPRING_6 = ClassUtils.isPresent(Libraries.SPRING_6, null);

  private final ListableBeanFactory beans;
  private final boolean isOn;

  RefusalHandlers(ListableBeanFactory beans, SsGovernProperties settings) {
    this.beans = beans;
    isOn = settings.refusals() == SsGovernProperties.Refusals.THROW;
  }

  /** Returns null if the starter answers the refusal, as it does for a rule with an answer. */
  public CallRefusedException exceptionFor(Refusal refusal, String service) {
    return isOn && !refusal.hasOwnAnswer()
        ? new CallRefusedException(refusal.describe(service), refusal.kind, refusal.rule)
        : null;
  }

  /**
   * Runs Spring MVC's exception handlers, and returns whether one has written the response. By
   * reflection, because the request and the response are of either servlet API.
   */
  public boolean handleInServlet(CallRefusedException refused, Object request, Object response) {
    if (refused == null || !beans.containsBean(RESOLVER)) {
      return false;
    }
    Object resolver = beans.getBean(RESOLVER);
    Method resolve =
        ReflectionUtils.findMethod(resolver.getClass(), "resolveException", (Class<?>[]) null);
    Class<?>[] types = resolve.getParameterTypes();
    // Handlers often read the current request, which a later filter would have set.
    ServletRequestAttributes current =
        BeanUtils.instantiateClass(
            ClassUtils.getConstructorIfAvailable(
                ServletRequestAttributes.class, types[0], types[1]),
            request,
            response);
    RequestAttributes before = RequestContextHolder.getRequestAttributes();
    RequestContextHolder.setRequestAttributes(current);
    try {
      Object view =
          ReflectionUtils.invokeMethod(resolve, resolver, request, response, null, refused);
      // Only the dispatcher can render a view.
      return view != null && ((ModelAndView) view).isEmpty();
    } finally {
      RequestContextHolder.setRequestAttributes(before);
      current.requestCompleted();
    }
  }

  /** Runs WebFlux's controller advice. An error that remains goes to the WebExceptionHandlers. */
  Mono<Void> handleInWebFlux(CallRefusedException refused, ServerWebExchange exchange) {
    return IS_SPRING_6 ? Advice.handle(beans, refused, exchange) : Mono.error(refused);
  }

  /** A class of its own, because Spring 5 runs advice only for a controller's exceptions. */
  private static final class Advice {
    static Mono<Void> handle(ListableBeanFactory beans, Throwable refused, ServerWebExchange to) {
      Mono<HandlerResult> result = Mono.error(refused);
      for (DispatchExceptionHandler handler :
          beans.getBeanProvider(DispatchExceptionHandler.class)) {
        result = result.onErrorResume(thrown -> handler.handleError(to, thrown));
      }
      return result.flatMap(
          handled ->
              beans
                  .getBeanProvider(HandlerResultHandler.class)
                  .orderedStream()
                  .filter(handler -> handler.supports(handled))
                  .findFirst()
                  .map(handler -> handler.handleResult(to, handled))
                  .orElseGet(() -> Mono.error(refused)));
    }
  }
}
