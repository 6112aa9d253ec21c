package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.rules.Answer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.function.ToIntFunction;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpResponse;
import org.springframework.util.ClassUtils;

/** Applies the callee's rules to the calls of RestTemplate and RestClient. */
final class RestClientAttempts implements BeanPostProcessor {
  private static final String CLIENT = "RestTemplate/RestClient";

  private final boolean setsTimeouts = LibraryInternals.REQUEST_FACTORIES.check();

  /** Leaves an application's subclass alone, because it may be injected by its own type. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return bean.getClass() == LoadBalancerInterceptor.class
        ? new Retrying((LoadBalancerInterceptor) bean, setsTimeouts)
        : bean;
  }

  private static final class Retrying extends LoadBalancerInterceptor {
    private static final ToIntFunction<ClientHttpResponse> STATUS =
        Statuses.reader(ClientHttpResponse.class, "getRawStatusCode", "getStatusCode");

    private final LoadBalancerInterceptor balancing;
    private final boolean setsTimeouts;
    private final ApacheRetries apache = new ApacheRetries(CLIENT);

    Retrying(LoadBalancerInterceptor balancing, boolean setsTimeouts) {
      super(null, null);
      this.balancing = balancing;
      this.setsTimeouts = setsTimeouts;
    }

    @Override
    public ClientHttpResponse intercept(
        HttpRequest request, byte[] body, ClientHttpRequestExecution execution) throws IOException {
      String host = request.getURI().getHost();
      Object holder = FactoryTimeouts.holderOf(execution);
      Object factory = holder == null ? null : FactoryTimeouts.innermostFactory(holder);
      apache.maybeWarn(host, factory);
      Attempts call = new Attempts(host, clientWithoutTimeouts(factory));
      AttemptTimer timer = new AttemptTimer();
      if (call.clientWithoutTimeouts == null) {
        FactoryTimeouts.install(holder, call, timer);
      }
      return BlockingAttempts.run(
          call,
          timer,
          () -> {
            ClientHttpResponse response = balancing.intercept(request, body, execution);
            // Some factories wait for the response only now.
            response.getStatusText();
            return response;
          },
          response ->
              call.answered(STATUS.applyAsInt(response), response.getHeaders()::getFirst, true),
          answer -> responseOf(answer, call.refusal().describe(host)));
    }

    /** Returns null if the attempts of a request factory can be cut, and else a name for it. */
    private String clientWithoutTimeouts(Object factory) {
      if (!setsTimeouts || factory == null) {
        return CLIENT;
      }
      if (FactoryTimeouts.isKnown(factory)) {
        return null;
      }
      String name = factory.getClass().getSimpleName();
      return name.matches("\\w{1,34}RequestFactory") ? name : CLIENT;
    }
  }

  /** A proxy, because the type of a response's status differs between Spring 5 and 6. */
  private static ClientHttpResponse responseOf(Answer answer, String reason) {
    HttpHeaders headers = new HttpHeaders();
    answer.headers.forEach(headers::set);
    InputStream body = new ByteArrayInputStream(answer.body);
    InvocationHandler methods =
        (proxy, method, arguments) -> {
          switch (method.getName()) {
            case "getStatusCode":
              return ClassUtils.getMethod(method.getReturnType(), "valueOf", int.class)
                  .invoke(null, answer.status);
            case "getRawStatusCode":
              return answer.status;
            case "getStatusText":
            case "toString":
              return reason;
            case "getHeaders":
              return headers;
            case "getBody":
              return body;
            case "close":
              return null;
            case "equals":
              return proxy == arguments[0];
            default:
              return method.invoke(answer, arguments);
          }
        };
    Class<?>[] types = {ClientHttpResponse.class};
    return (ClientHttpResponse) Proxy.newProxyInstance(types[0].getClassLoader(), types, methods);
  }
}
