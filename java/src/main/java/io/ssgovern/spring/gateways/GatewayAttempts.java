package io.ssgovern.spring.gateways;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.clients.BodyCopy;
import io.ssgovern.spring.clients.ExternalCall;
import io.ssgovern.spring.clients.ReactiveAttempts;
import io.ssgovern.spring.clients.Statuses;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.servers.RefusalHandlers;
import io.ssgovern.spring.threads.CallContextHolder;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URL;
import java.util.Map;
import java.util.function.ToIntFunction;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.filter.factory.RetryGatewayFilterFactory;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.core.Ordered;
import org.springframework.core.io.buffer.DataBuffer;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.netty.Connection;

/**
 * Governs the {@code lb://} routes of the reactive Spring Cloud Gateway. It retries by running its
 * balancer and all later filters again. These end with the response's head. {@link GatewayHook}
 * cuts them.
 */
final class GatewayAttempts implements GlobalFilter, Ordered {
  /** The attribute with the call that opens a WebSocket. */
  static final String HANDSHAKE = GatewayAttempts.class.getName();

  private static final String URL = ServerWebExchangeUtils.GATEWAY_REQUEST_URL_ATTR;
  private static final ToIntFunction<ServerHttpResponse> STATUS =
      Statuses.reader(ServerHttpResponse.class, "getRawStatusCode", "getStatusCode");

  /** A Retry filter ends when it finds that it has made this many attempts. */
  private static final int EXHAUSTED = Integer.MAX_VALUE / 2;

  private final Follower follower;
  private final RefusalHandlers handlers;

  GatewayAttempts(Follower follower, RefusalHandlers handlers) {
    this.handlers = handlers;
    this.follower = follower;
    follower.features.add("spring-gateway");
  }

  @Override
  public int getOrder() {
    return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER - 1;
  }

  @Override
  public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
    Map<String, Object> attributes = exchange.getAttributes();
    URI url = exchange.getAttribute(URL);
    Object prefix = attributes.get(ServerWebExchangeUtils.GATEWAY_SCHEME_PREFIX_ATTR);
    if (url == null || !"lb".equals(url.getScheme()) && !"lb".equals(prefix)) {
      return url != null && String.valueOf(url.getScheme()).startsWith("http")
          ? counted(exchange, chain, url)
          : chain.filter(exchange);
    }
    InetSocketAddress user = exchange.getRequest().getRemoteAddress();
    Attempts call =
        new Attempts(url.getHost(), null).ofGateway(user == null ? "" : user.getHostString());
    if (url.getScheme().startsWith("ws")
        || "websocket".equalsIgnoreCase(exchange.getRequest().getHeaders().getUpgrade())) {
      // The filters of a WebSocket last as long as its session, so only its start is a call.
      attributes.put(HANDSHAKE, call.single());
    }
    BodyCopy copy = new BodyCopy();
    ServerWebExchange repeatable =
        exchange.mutate().request(repeatable(exchange, call, copy)).build();
    Runnable endRetryFilter =
        () -> {
          if (call.hasFailed()) {
            attributes.put(RetryGatewayFilterFactory.RETRY_ITERATION_KEY, EXHAUSTED);
          }
        };
    return ReactiveAttempts.run(
            call,
            copy,
            () -> {
              if (call.decision() != null) {
                discardResponse(exchange);
                attributes.put(URL, url);
              }
              return chain.filter(repeatable).thenReturn(exchange.getResponse());
            },
            response -> report(call, copy, response),
            answer -> respond(exchange, call, answer))
        .then()
        .doOnTerminate(endRetryFilter);
  }

  /** Counts the call of a route to a fixed address. A WebSocket's session is no call. */
  private Mono<Void> counted(ServerWebExchange exchange, GatewayFilterChain chain, URI url) {
    ServerHttpRequest request = exchange.getRequest();
    if (request.getHeaders().getUpgrade() != null) {
      return chain.filter(exchange);
    }
    return Mono.deferContextual(
        reactor -> {
          ExternalCall call =
              new ExternalCall(follower, CallContextHolder.context(reactor, CallContext.NONE));
          String method = String.valueOf(request.getMethod());
          String to = url.toString();
          return chain
              .filter(exchange)
              .doOnEach(
                  signal -> {
                    int status = signal.isOnError() ? 0 : STATUS.applyAsInt(exchange.getResponse());
                    call.end(method, to, status, signal.getThrowable());
                  })
              .doOnCancel(() -> call.end(method, to, 0, null));
        });
  }

  /** Leaves the response open, as a real one is, so that the route's filters can change it. */
  private ServerHttpResponse respond(ServerWebExchange exchange, Attempts call, Answer answer) {
    Refusal why = call.refusal();
    ServerHttpResponse response = exchange.getResponse();
    CallRefusedException refused = handlers.exceptionFor(why, call.service);
    if (refused != null) {
      answer.headers.forEach(response.getHeaders()::set);
      throw refused;
    }
    // A CircuitBreaker filter counts every error, and is often shared by all routes. So the errors
    // of one service's open breaker would stop the healthy services too.
    if (!why.hasSubstitute() && "deadline".equals(why.kind)) {
      throw new ResponseStatusException(answer.status, why.describe(call.service), null);
    }
    response.setRawStatusCode(answer.status);
    answer.headers.forEach(response.getHeaders()::set);
    exchange.getAttributes().put(GatewayAnswers.BODY, answer.body);
    return response;
  }

  private static long report(Attempts call, BodyCopy copy, ServerHttpResponse response) {
    // A filter of the application may have answered by itself.
    if (response.isCommitted()) {
      return Attempts.NO_RETRY;
    }
    int status = STATUS.applyAsInt(response);
    return call.answered(status, response.getHeaders()::getFirst, copy.isAvailable());
  }

  private static void discardResponse(ServerWebExchange exchange) {
    Object open = exchange.getAttributes().remove(ServerWebExchangeUtils.CLIENT_RESPONSE_CONN_ATTR);
    if (open != null) {
      ((Connection) open).dispose();
    }
    ServerWebExchangeUtils.reset(exchange);
  }

  private static ServerHttpRequest repeatable(
      ServerWebExchange exchange, Attempts call, BodyCopy copy) {
    return new ServerHttpRequestDecorator(exchange.getRequest()) {
      @Override
      public Flux<DataBuffer> getBody() {
        return Flux.defer(
            () -> {
              byte[] bytes = copy.whole();
              if (bytes == null) {
                copy.start(call.mayRepeat());
                return copy.copying(getDelegate().getBody());
              }
              return bytes.length == 0
                  ? Flux.empty()
                  : Flux.just(exchange.getResponse().bufferFactory().wrap(bytes));
            });
      }
    };
  }
}
