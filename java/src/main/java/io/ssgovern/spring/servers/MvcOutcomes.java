package io.ssgovern.spring.servers;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import org.springframework.core.MethodParameter;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.http.MediaType;
import org.springframework.http.converter.HttpMessageConverter;
import org.springframework.http.server.ServerHttpRequest;
import org.springframework.http.server.ServerHttpResponse;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyAdvice;

/**
 * Shows a request what its controller in Spring MVC has thrown or returned, and changes neither. It
 * comes ahead of the application's advice, which may wrap or encrypt a body. It is not final,
 * because an application's aspect may select every advice.
 */
@ControllerAdvice
@Order(Ordered.HIGHEST_PRECEDENCE)
class MvcOutcomes implements ResponseBodyAdvice<Object> {
  /** After the resolvers that write the answers of rules, and ahead of the application's. */
  private static final int RESOLVER_ORDER = Ordered.HIGHEST_PRECEDENCE + 1;

  private final FailurePolicy policy;

  MvcOutcomes(FailurePolicy policy) {
    this.policy = policy;
  }

  /**
   * Returns a resolver that resolves nothing. It is a proxy, because its method has the types of
   * javax in Spring 5, and those of Jakarta later.
   */
  static HandlerExceptionResolver resolver() {
    Object identity = new Object();
    InvocationHandler handler =
        (proxy, method, arguments) -> {
          if (method.getDeclaringClass() == Object.class) {
            boolean isEquals = method.getName().equals("equals");
            return isEquals ? (Object) (proxy == arguments[0]) : method.invoke(identity);
          } else if (method.getDeclaringClass() == Ordered.class) {
            return RESOLVER_ORDER;
          }
          IncomingRequest incoming = current();
          if (incoming != null) {
            incoming.raised((Throwable) arguments[3]);
          }
          return null;
        };
    Class<?>[] types = {HandlerExceptionResolver.class, Ordered.class};
    return (HandlerExceptionResolver)
        Proxy.newProxyInstance(MvcOutcomes.class.getClassLoader(), types, handler);
  }

  @Override
  public boolean supports(MethodParameter type, Class<? extends HttpMessageConverter<?>> writer) {
    return policy.judgesResults();
  }

  @Override
  public Object beforeBodyWrite(
      Object body,
      MethodParameter type,
      MediaType contentType,
      Class<? extends HttpMessageConverter<?>> writer,
      ServerHttpRequest request,
      ServerHttpResponse response) {
    IncomingRequest incoming = current();
    if (incoming != null) {
      incoming.returned(body);
    }
    return body;
  }

  /** Returns null for a request that has passed no hook, such as one to Actuator's own port. */
  private static IncomingRequest current() {
    RequestAttributes request = RequestContextHolder.getRequestAttributes();
    return request == null
        ? null
        : (IncomingRequest)
            request.getAttribute(IncomingRequest.ATTRIBUTE, RequestAttributes.SCOPE_REQUEST);
  }
}
