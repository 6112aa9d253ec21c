package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.settings.Settings;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.SocketTimeoutException;
import java.util.function.ToIntFunction;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.core.env.Environment;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpResponse;
import org.springframework.util.ClassUtils;

/** Applies the callee's rules to the calls of RestTemplate and RestClient. */
@ConditionalOnClass(name = "org.springframework.web.client.RestTemplate")
final class RestClientAttempts implements BeanPostProcessor {
  private static final String CLIENT = "RestTemplate/RestClient";

  private final boolean setsTimeouts;

  RestClientAttempts(Environment environment) {
    setsTimeouts = Settings.isFull(environment);
  }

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
      apache.maybeWarn(host, request);
      Object holder = setsTimeouts ? FactoryTimeouts.holderOf(execution) : null;
      boolean isTimed = holder != null;
      Attempts call = new Attempts(host, isTimed ? null : CLIENT);
      BlockingAttempts.Sender<ClientHttpResponse> plain =
          () -> balancing.intercept(request, body, execution);
      FactoryTimeouts timeouts = isTimed ? FactoryTimeouts.install(holder, call) : null;
      return BlockingAttempts.run(
          call,
          isTimed ? () -> sendInTime(plain, timeouts) : plain,
          response ->
              call.answered(
                  STATUS.applyAsInt(response), response.getHeaders().getFirst("Retry-After"), true),
          answer -> responseOf(answer, call.refusal().describe(host)));
    }

    private static ClientHttpResponse sendInTime(
        BlockingAttempts.Sender<ClientHttpResponse> plain, FactoryTimeouts timeouts)
        throws IOException {
      try {
        ClientHttpResponse response = plain.send();
        // Some factories wait for the response only now.
        response.getStatusText();
        return response;
      } catch (IOException | RuntimeException e) {
        SocketTimeoutException late = timeouts.timeoutOf(e);
        if (late != null) {
          throw late;
        }
        throw e;
      } finally {
        timeouts.close();
      }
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
