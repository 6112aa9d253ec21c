package io.ssgovern.spring.gateways;

import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.NettyWriteResponseFilter;
import org.springframework.core.Ordered;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/** Writes the body of a rule's answer at the point where the reactive gateway writes a real one. */
final class GatewayAnswers implements GlobalFilter, Ordered {
  /** The attribute in which {@link GatewayAttempts} leaves the body. */
  static final String BODY = GatewayAnswers.class.getName();

  @Override
  public int getOrder() {
    return NettyWriteResponseFilter.WRITE_RESPONSE_FILTER_ORDER;
  }

  @Override
  public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
    return chain.filter(exchange).then(Mono.defer(() -> write(exchange)));
  }

  private static Mono<Void> write(ServerWebExchange exchange) {
    byte[] body = (byte[]) exchange.getAttributes().remove(BODY);
    ServerHttpResponse response = exchange.getResponse();
    return body == null || body.length == 0 || response.isCommitted()
        ? Mono.empty()
        : response.writeWith(Mono.just(response.bufferFactory().wrap(body)));
  }
}
