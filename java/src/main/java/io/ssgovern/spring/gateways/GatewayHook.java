package io.ssgovern.spring.gateways;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.clients.ReactiveAttempts;
import io.ssgovern.spring.nodes.Follower;
import java.util.Collections;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/**
 * Adds the balancer's headers and time-out to the requests that the reactive gateway forwards, and
 * removes the mark of a failure from their responses.
 */
final class GatewayHook implements GlobalFilter, Ordered {
  private final ForeignBalancers foreign;

  GatewayHook(Follower follower) {
    foreign = new ForeignBalancers(follower.features);
  }

  @Override
  public int getOrder() {
    return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER + 1;
  }

  /** HttpHeaders.remove differs between Spring 6 and 7, and a header without values is not sent. */
  private static void removeMark(HttpHeaders headers) {
    if (headers.getFirst(Attempts.MARK) != null) {
      headers.put(Attempts.MARK, Collections.emptyList());
    }
  }

  @Override
  public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
    ServerHttpResponse response = exchange.getResponse();
    response.beforeCommit(() -> Mono.fromRunnable(() -> removeMark(response.getHeaders())));
    Attempts handshake = exchange.getAttribute(GatewayAttempts.HANDSHAKE);
    if (handshake != null) {
      handshake.end();
    }
    Response<ServiceInstance> choice =
        exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_LOADBALANCER_RESPONSE_ATTR);
    ServiceInstance chosen = choice == null ? null : choice.getServer();
    Mono<Void> rest =
        chosen instanceof Endpoint
            ? forward(exchange, chain, (Endpoint) chosen)
            : chain.filter(exchange);
    return foreign.watch(exchange, chosen, rest);
  }

  private static Mono<Void> forward(
      ServerWebExchange exchange, GatewayFilterChain chain, Endpoint chosen) {
    HttpHeaders headers = Forwarding.headersFor(chosen, exchange.getRequest().getHeaders());
    // With Spring Security on Boot 3.3.5, the headers of a mutated request are read-only.
    ServerHttpRequest request =
        new ServerHttpRequestDecorator(exchange.getRequest()) {
          @Override
          public HttpHeaders getHeaders() {
            return headers;
          }
        };
    Mono<Void> sent = chain.filter(exchange.mutate().request(request).build());
    return Mono.deferContextual(
        reactor ->
            !reactor.hasKey(Attempts.class)
                ? sent
                : ReactiveAttempts.cut(
                    reactor.get(Attempts.class),
                    sent,
                    late -> new ResponseStatusException(504, late.getMessage(), late)));
  }
}
