package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import java.io.IOException;
import java.util.function.ToIntFunction;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpResponse;

/**
 * Applies retries to the calls of RestTemplate and RestClient. Spring has no hook for the time-out
 * of a single call.
 */
@ConditionalOnClass(name = "org.springframework.web.client.RestTemplate")
final class RestClientAttempts implements BeanPostProcessor {
  /** Leaves an application's subclass alone, because it may be injected by its own type. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return bean.getClass() == LoadBalancerInterceptor.class
        ? new Retrying((LoadBalancerInterceptor) bean)
        : bean;
  }

  private static final class Retrying extends LoadBalancerInterceptor {
    private static final ToIntFunction<ClientHttpResponse> STATUS =
        Statuses.reader(ClientHttpResponse.class, "getRawStatusCode", "getStatusCode");

    private final LoadBalancerInterceptor balancing;
    private final ApacheRetries apache = new ApacheRetries("RestTemplate/RestClient");

    Retrying(LoadBalancerInterceptor balancing) {
      super(null, null);
      this.balancing = balancing;
    }

    @Override
    public ClientHttpResponse intercept(
        HttpRequest request, byte[] body, ClientHttpRequestExecution execution) throws IOException {
      apache.maybeWarn(request.getURI().getHost(), request);
      Attempts call = new Attempts(request.getURI().getHost(), "RestTemplate/RestClient");
      return BlockingAttempts.run(
          call,
          () -> balancing.intercept(request, body, execution),
          response ->
              call.answered(
                  STATUS.applyAsInt(response),
                  response.getHeaders().getFirst("Retry-After"),
                  true));
    }
  }
}
