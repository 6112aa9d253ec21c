package io.ssgovern.spring.servers;

import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.tracing.TracingAgent;
import org.springframework.http.HttpHeaders;
import org.springframework.http.server.reactive.HttpHandler;
import org.springframework.http.server.reactive.HttpHandlerDecoratorFactory;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import reactor.core.CoreSubscriber;
import reactor.core.publisher.Mono;

/**
 * Removes a reactive request's claim of a lane before a tracing library can pass it on. No
 * WebFilter can, because Micrometer reads the headers before the first one runs.
 */
final class UntrustedLaneHandler implements HttpHandlerDecoratorFactory {
  @Override
  public HttpHandler apply(HttpHandler next) {
    return (request, response) ->
        new Mono<Void>() {
          /** The agent gives each operator the baggage that is current when it subscribes. */
          @Override
          public void subscribe(CoreSubscriber<? super Void> subscriber) {
            Runnable restore = TracingAgent.hideLane();
            try {
              next.handle(withoutLane(request), response)
                  .contextWrite(TracingAgent::withoutLane)
                  .subscribe(subscriber);
            } finally {
              restore.run();
            }
          }
        };
  }

  private static ServerHttpRequest withoutLane(ServerHttpRequest request) {
    HttpHeaders own = request.getHeaders();
    if (own.getFirst("baggage") == null && own.getFirst("service-lane") == null) {
      return request;
    }
    HttpHeaders headers = Forwarding.rewritten(own, Forwarding::withoutLane);
    return new ServerHttpRequestDecorator(request) {
      @Override
      public HttpHeaders getHeaders() {
        return headers;
      }
    };
  }
}
