package io.ssgovern.spring.servers;

import java.util.HashSet;
import java.util.Set;
import java.util.function.Supplier;
import org.reactivestreams.Publisher;
import org.springframework.core.io.buffer.DataBuffer;
import org.springframework.core.io.buffer.DataBufferUtils;
import org.springframework.http.HttpCookie;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpMethod;
import org.springframework.http.ResponseCookie;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.ServerHttpRequestDecorator;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.http.server.reactive.ServerHttpResponseDecorator;
import org.springframework.util.LinkedMultiValueMap;
import org.springframework.util.MultiValueMap;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** A refused reactive request, which appears as its own preflight. See {@link Preflights}. */
final class ReactivePreflight extends ServerHttpRequestDecorator {
  private final HttpHeaders headers = new HttpHeaders();

  private ReactivePreflight(ServerHttpRequest refused) {
    super(refused);
    Preflights.headersFor(String.valueOf(refused.getMethod()), refused.getHeaders()::getFirst)
        .forEach(headers::set);
  }

  /** Gives a refusal the CORS headers of the application. The caller must then set its status. */
  static Mono<Void> addCors(ServerWebExchange exchange, WebFilterChain chain) {
    HttpHeaders own = exchange.getResponse().getHeaders();
    if (exchange.getRequest().getHeaders().getOrigin() == null
        || own.getFirst(Preflights.ALLOW_ORIGIN) != null) {
      return Mono.empty();
    }
    Set<String> attributes = new HashSet<>(exchange.getAttributes().keySet());
    Unsent response = new Unsent(exchange.getResponse());
    ServerHttpRequest request = new ReactivePreflight(exchange.getRequest());
    return Mono.defer(
            () -> chain.filter(exchange.mutate().request(request).response(response).build()))
        .onErrorResume(thrown -> Mono.fromRunnable(() -> Preflights.onFailure(thrown)))
        .doOnSuccess(
            none -> {
              exchange.getAttributes().keySet().retainAll(attributes);
              Preflights.granted(response.headers::getFirst).forEach(own::add);
            });
  }

  @Override
  public HttpMethod getMethod() {
    return HttpMethod.OPTIONS;
  }

  /** Overrides a method of Spring 5. */
  public String getMethodValue() {
    return "OPTIONS";
  }

  @Override
  public HttpHeaders getHeaders() {
    return headers;
  }

  @Override
  public MultiValueMap<String, HttpCookie> getCookies() {
    return new LinkedMultiValueMap<>();
  }

  @Override
  public Flux<DataBuffer> getBody() {
    return Flux.empty();
  }

  /** Collects headers, and drops everything else but the status. */
  private static final class Unsent extends ServerHttpResponseDecorator {
    final HttpHeaders headers = new HttpHeaders();

    Unsent(ServerHttpResponse response) {
      super(response);
    }

    @Override
    public HttpHeaders getHeaders() {
      return headers;
    }

    @Override
    public void addCookie(ResponseCookie cookie) {}

    @Override
    public void beforeCommit(Supplier<? extends Mono<Void>> action) {}

    @Override
    public Mono<Void> setComplete() {
      return Mono.empty();
    }

    @Override
    public Mono<Void> writeWith(Publisher<? extends DataBuffer> body) {
      return Flux.from(body).doOnNext(DataBufferUtils::release).then();
    }

    @Override
    public Mono<Void> writeAndFlushWith(Publisher<? extends Publisher<? extends DataBuffer>> body) {
      return Flux.from(body).concatMap(this::writeWith).then();
    }
  }
}
