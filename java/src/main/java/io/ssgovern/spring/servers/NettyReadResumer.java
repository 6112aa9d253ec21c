package io.ssgovern.spring.servers;

import io.netty.channel.Channel;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.http.server.reactive.AbstractServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;
import reactor.netty.Connection;

/**
 * Makes Reactor Netty read a connection's next request after one that was answered at once.
 *
 * <p>It queues a request that arrives before it has cleaned up after the last response. If that
 * request is then answered without a pause, as a refusal is, it never reads the connection again:
 * see <a href="https://github.com/reactor/reactor-netty/issues/4361">its issue 4361</a>.
 */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class NettyReadResumer implements WebFilter {
  @Override
  public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
    Object own = nativeOf(exchange.getRequest());
    if (own instanceof Connection) {
      Channel channel = ((Connection) own).channel();
      ServerHttpResponse response = exchange.getResponse();
      channel
          .eventLoop()
          .execute(
              () -> {
                if (response.isCommitted()) {
                  channel.read();
                }
              });
    }
    return chain.filter(exchange);
  }

  /** Spring's own method for this throws for a test's mock and for a library's own request. */
  private static Object nativeOf(ServerHttpRequest request) {
    if (request instanceof ServerHttpRequestDecorator) {
      return nativeOf(((ServerHttpRequestDecorator) request).getDelegate());
    }
    try {
      return request instanceof AbstractServerHttpRequest
          ? ((AbstractServerHttpRequest) request).getNativeRequest()
          : null;
    } catch (IllegalStateException | IllegalArgumentException withoutServer) {
      return null;
    }
  }
}
