package io.ssgovern.spring.clients;

import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.CallContextHolder;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import java.util.function.ToIntFunction;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.web.client.RestTemplateCustomizer;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.ClientHttpResponse;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.client.RestTemplate;

/**
 * Counts RestTemplate's calls to fixed addresses on Spring 5, which has no observations.
 *
 * <p>An interceptor makes a client buffer its uploads. Spring 5 does that by default, so only a
 * client that has turned the buffer off is left out.
 */
final class RestTemplateExternalCalls
    implements RestTemplateCustomizer, SmartInitializingSingleton {
  private static final String BUFFERS = "bufferRequestBody";
  private static final ToIntFunction<ClientHttpResponse> STATUS =
      Statuses.reader(ClientHttpResponse.class, "getRawStatusCode", "getStatusCode");

  private final ConfigurableListableBeanFactory beans;
  private final Supplier<Follower> follower;
  private final ClientHttpRequestInterceptor counter = this::count;

  RestTemplateExternalCalls(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
    LibraryInternals.UPLOAD_BUFFERS.check();
    follower = SingletonSupplier.of(() -> beans.getBean(Follower.class));
  }

  /** Runs last, because an application may still change a client's factory while it starts. */
  @Override
  public void afterSingletonsInstantiated() {
    for (String name : beans.getBeanNamesForType(RestTemplate.class, false, false)) {
      if (beans.containsSingleton(name)
          && beans.findAnnotationOnBean(name, LoadBalanced.class) == null) {
        customize(beans.getBean(name, RestTemplate.class));
      }
    }
  }

  @Override
  public void customize(RestTemplate client) {
    List<ClientHttpRequestInterceptor> interceptors = new ArrayList<>(client.getInterceptors());
    if (interceptors.remove(counter)) {
      client.setInterceptors(interceptors);
    }
    if (streams(client.getRequestFactory())) {
      LogFactory.getLog(RestTemplateExternalCalls.class)
          .warn(
              "A RestTemplate streams its uploads, so ss-govern does not count its calls on Spring"
                  + " Boot 2. To count them, put @Guarded on the method that makes them.");
    } else {
      interceptors.add(0, counter);
      client.setInterceptors(interceptors);
    }
  }

  /** A mock of RestTemplate has no factory. */
  private static boolean streams(Object factory) {
    return factory != null
        && Boolean.FALSE.equals(LibraryInternals.UPLOAD_BUFFERS.read(factory, BUFFERS));
  }

  private ClientHttpResponse count(
      HttpRequest request, byte[] body, ClientHttpRequestExecution execution) throws IOException {
    ExternalCall call = new ExternalCall(follower.get(), CallContextHolder.context());
    String method = String.valueOf(request.getMethod());
    String url = request.getURI().toString();
    ClientHttpResponse response = null;
    try {
      response = execution.execute(request, body);
      // Some factories wait for the response only now.
      response.getStatusText();
      call.end(method, url, STATUS.applyAsInt(response), null);
      return response;
    } catch (IOException | RuntimeException e) {
      call.end(method, url, 0, e);
      if (response != null) {
        response.close();
      }
      throw e;
    }
  }
}
