package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.guards.Waits;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import java.net.InetSocketAddress;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Applies lanes and limits to a reactive request. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
@Order(ServerHook.EARLY)
final class WebFluxHook extends HttpHook implements WebFilter {
  WebFluxHook(
      Follower follower,
      Registrar registrar,
      SsGovernProperties settings,
      Environment environment) {
    super(follower, registrar, settings, environment);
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
    CallContext context = admit(message);
    GuardedCall call = limit(message, request.getPath().contextPath().value(), context);
    Mono<Void> served =
        call == null
            ? chain.filter(exchange)
            : Waits.reactive(call)
                .then(Mono.defer(() -> serve(call, exchange, chain)))
                .doFinally(signal -> call.end());
    return served.contextWrite(each -> each.put(CallContext.class, context));
  }

  private static Mono<Void> serve(
      GuardedCall call, ServerWebExchange exchange, WebFilterChain chain) {
    if (call.refusal() == null) {
      return chain.filter(exchange);
    }
    Answer answer = call.refusal().response();
    ServerHttpResponse response = exchange.getResponse();
    response.setRawStatusCode(answer.status);
    answer.headers.forEach(response.getHeaders()::set);
    return response.writeWith(Mono.just(response.bufferFactory().wrap(answer.body)));
  }
}
