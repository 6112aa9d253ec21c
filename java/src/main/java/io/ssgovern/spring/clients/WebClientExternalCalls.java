package io.ssgovern.spring.clients;

import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.CallContextHolder;
import java.util.List;
import java.util.function.Supplier;
import java.util.function.ToIntFunction;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.reactive.function.client.ClientRequest;
import org.springframework.web.reactive.function.client.ClientResponse;
import org.springframework.web.reactive.function.client.ExchangeFilterFunction;
import org.springframework.web.reactive.function.client.ExchangeFunction;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

/** Counts WebClient's calls to fixed addresses on Spring 5, which has no observations. */
final class WebClientExternalCalls implements BeanPostProcessor {
  private static final String SPRINGS_OWN =
      "org.springframework.web.reactive.function.client.DefaultWebClient";
  private static final ToIntFunction<ClientResponse> STATUS =
      Statuses.reader(ClientResponse.class, "rawStatusCode", "statusCode");

  private final Supplier<Follower> follower;
  private final ExchangeFilterFunction counter = this::count;

  /** Looks the follower up later, since this is a post-processor. */
  WebClientExternalCalls(BeanFactory beans) {
    follower = SingletonSupplier.of(() -> beans.getBean(Follower.class));
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof WebClient.Builder) {
      ((WebClient.Builder) bean).filters(this::addCounter);
    } else if (SPRINGS_OWN.equals(bean.getClass().getName())) {
      return ((WebClient) bean).mutate().filters(this::addCounter).build();
    }
    return bean;
  }

  /** The counter comes before a balancer, or a service's instance would count as an address. */
  private void addCounter(List<ExchangeFilterFunction> filters) {
    filters.remove(counter);
    filters.add(0, counter);
  }

  private Mono<ClientResponse> count(ClientRequest request, ExchangeFunction next) {
    return Mono.deferContextual(
        reactor -> {
          ExternalCall call =
              new ExternalCall(
                  follower.get(), CallContextHolder.context(reactor, CallContextHolder.context()));
          String method = String.valueOf(request.method());
          String url = request.url().toString();
          return next.exchange(request)
              .doOnNext(response -> call.end(method, url, STATUS.applyAsInt(response), null))
              .doOnError(failure -> call.end(method, url, 0, failure))
              .doOnCancel(() -> call.end(method, url, 0, null));
        });
  }
}
