package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import java.net.InetSocketAddress;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.core.annotation.Order;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** Reads the lane of a reactive request. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
@Order(ServerHook.EARLY)
final class WebFluxHook extends ServerHook implements WebFilter {
  WebFluxHook(Follower follower, Registrar registrar, SsGovernProperties settings) {
    super(follower, registrar, settings);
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
    return chain.filter(exchange).contextWrite(each -> each.put(CallContext.class, context));
  }
}
