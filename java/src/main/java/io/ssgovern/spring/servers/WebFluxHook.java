package io.ssgovern.spring.servers;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.clients.Statuses;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.threads.Waits;
import java.net.InetSocketAddress;
import java.util.function.ToIntFunction;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Applies lanes and limits to a reactive request, and counts it. */
@Order(ServerHook.EARLY)
final class WebFluxHook extends HttpHook implements WebFilter {
  private static final String PATTERN =
      "org.springframework.web.reactive.HandlerMapping.bestMatchingPattern";
  private static final String OF_GATEWAY =
      "org.springframework.cloud.gateway.support.ServerWebExchangeUtils"
          + ".gatewayPredicateMatchedPathAttr";
  private static final ToIntFunction<ServerHttpResponse> STATUS =
      Statuses.reader(ServerHttpResponse.class, "getRawStatusCode", "getStatusCode");

  WebFluxHook(
      Follower follower,
      Registrar registrar,
      Environment environment,
      RefusalHandlers handlers,
      FailurePolicy failures) {
    super(follower, registrar, environment, handlers, failures);
  }

  @Override
  public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
    ServerHttpRequest request = exchange.getRequest();
    InetSocketAddress peer = request.getRemoteAddress();
    Facts.Message message =
        new Facts.Message(
            request.getMethod() == null ? "" : request.getMethod().name(),
            request.getURI().getPath(),
            request.getURI().getRawQuery(),
            peer == null ? "" : peer.getHostString(),
            name -> Balancer.valuesOf(request.getHeaders(), name));
    boolean isFree = Preflights.isPreflight(message.method, request.getHeaders()::getFirst);
    IncomingRequest incoming = arrive(message, request.getPath().contextPath().value(), isFree);
    exchange.getAttributes().put(IncomingRequest.ATTRIBUTE, incoming);
    ServerHttpResponse response = exchange.getResponse();
    markFailures(
        incoming, response::isCommitted, (name, value) -> setHeader(response, name, value));
    GuardedCall call = incoming.guarded;
    if ("websocket".equalsIgnoreCase(request.getHeaders().getUpgrade())) {
      // A WebSocket's session is no latency, so only its handshake counts.
      countAtCommit(incoming, exchange);
    }
    Mono<Void> served =
        call == null
            ? Mono.defer(() -> chain.filter(exchange))
            : Waits.reactive(call).then(Mono.defer(() -> serve(call, exchange, chain)));
    return served
        .doOnSuccess(none -> count(incoming, exchange, statusOf(response)))
        .doOnCancel(
            () -> count(incoming, exchange, response.isCommitted() ? statusOf(response) : 0))
        .doOnError(thrown -> onError(incoming, exchange, thrown))
        .doFinally(signal -> incoming.release())
        .contextWrite(reactorContext -> reactorContext.put(CallContext.class, incoming.context));
  }

  private static void setHeader(ServerHttpResponse response, String name, String value) {
    if (!response.isCommitted()) {
      response.getHeaders().set(name, value);
    }
  }

  private static void onError(
      IncomingRequest incoming, ServerWebExchange exchange, Throwable thrown) {
    incoming.raised(thrown);
    ServerHttpResponse response = exchange.getResponse();
    if (response.isCommitted()) {
      count(incoming, exchange, incoming.statusAfterException(true, statusOf(response)));
    } else {
      // The exception handlers, which choose the status, run after all filters.
      countAtCommit(incoming, exchange);
    }
  }

  private static void countAtCommit(IncomingRequest incoming, ServerWebExchange exchange) {
    ServerHttpResponse response = exchange.getResponse();
    response.beforeCommit(
        () -> Mono.fromRunnable(() -> count(incoming, exchange, statusOf(response))));
  }

  private static void count(IncomingRequest incoming, ServerWebExchange exchange, int status) {
    Object pattern =
        exchange.getAttributes().getOrDefault(PATTERN, exchange.getAttribute(OF_GATEWAY));
    incoming.count(status, routeOf(exchange.getRequest().getPath().contextPath().value(), pattern));
  }

  private static int statusOf(ServerHttpResponse response) {
    int status = STATUS.applyAsInt(response);
    return status == 0 ? 200 : status;
  }

  private Mono<Void> serve(GuardedCall call, ServerWebExchange exchange, WebFilterChain chain) {
    return call.refusal() == null
        ? chain.filter(exchange)
        : ReactivePreflight.addCors(exchange, chain)
            .then(Mono.defer(() -> refuse(call.refusal(), exchange)));
  }

  private Mono<Void> refuse(Refusal refusal, ServerWebExchange exchange) {
    Answer answer = refusal.response();
    CallRefusedException refused = exceptionFor(refusal);
    ServerHttpResponse response = exchange.getResponse();
    response.setRawStatusCode(refused == null ? Integer.valueOf(answer.status) : null);
    answer.headers.forEach(response.getHeaders()::set);
    return refused == null
        ? response.writeWith(Mono.just(response.bufferFactory().wrap(answer.body)))
        : handlers.handleInWebFlux(refused, exchange);
  }
}
