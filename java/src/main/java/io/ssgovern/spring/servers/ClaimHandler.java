package io.ssgovern.spring.servers;

import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.tracing.TracingAgent;
import java.lang.reflect.Method;
import java.net.InetSocketAddress;
import org.springframework.http.HttpHeaders;
import org.springframework.http.server.reactive.AbstractServerHttpRequest;
import org.springframework.http.server.reactive.HttpHandler;
import org.springframework.http.server.reactive.HttpHandlerDecoratorFactory;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import reactor.core.CoreSubscriber;
import reactor.core.publisher.Mono;

/**
 * Removes an outside user's lane and caller before a tracing library can pass them on. No WebFilter
 * can, because Micrometer reads the headers before the first one runs.
 */
final class ClaimHandler implements HttpHandlerDecoratorFactory {
  private static final String NETTY = "reactor.netty.http.server.HttpServerRequest";

  /** Null without Reactor Netty. Spring's own request does not name its version of HTTP. */
  private static final Method VERSION =
      ClassUtils.isPresent(NETTY, null)
          ? ClassUtils.getMethodIfAvailable(ClassUtils.resolveClassName(NETTY, null), "version")
          : null;

  private final HeaderTrustPolicy claims;

  ClaimHandler(HeaderTrustPolicy claims) {
    this.claims = claims;
  }

  @Override
  public HttpHandler apply(HttpHandler next) {
    return (request, response) ->
        !claims.rejects(request.getHeaders()::getFirst, peerOf(request), () -> protocolOf(request))
            ? next.handle(request, response)
            : new Mono<Void>() {
              /** The agent gives each operator the baggage that is current when it subscribes. */
              @Override
              public void subscribe(CoreSubscriber<? super Void> subscriber) {
                Runnable restore = TracingAgent.hideLane();
                try {
                  next.handle(withoutClaims(request), response)
                      .contextWrite(TracingAgent::withoutLane)
                      .subscribe(subscriber);
                } finally {
                  restore.run();
                }
              }
            };
  }

  private static String peerOf(ServerHttpRequest request) {
    InetSocketAddress peer = request.getRemoteAddress();
    if (peer == null) {
      return "";
    }
    return peer.isUnresolved() ? peer.getHostString() : peer.getAddress().getHostAddress();
  }

  private static String protocolOf(ServerHttpRequest request) {
    Object received =
        request instanceof AbstractServerHttpRequest
            ? ((AbstractServerHttpRequest) request).getNativeRequest()
            : null;
    boolean isNetty = VERSION != null && VERSION.getDeclaringClass().isInstance(received);
    return isNetty ? ReflectionUtils.invokeMethod(VERSION, received).toString() : "";
  }

  private static ServerHttpRequest withoutClaims(ServerHttpRequest request) {
    HttpHeaders headers = Forwarding.rewritten(request.getHeaders(), Forwarding::withoutClaims);
    return new ServerHttpRequestDecorator(request) {
      @Override
      public HttpHeaders getHeaders() {
        return headers;
      }
    };
  }
}
