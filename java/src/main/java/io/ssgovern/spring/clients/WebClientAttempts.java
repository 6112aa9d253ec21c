package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.rules.Answer;
import java.time.Duration;
import java.util.Collections;
import java.util.function.ToIntFunction;
import java.util.function.UnaryOperator;
import org.apache.commons.logging.LogFactory;
import org.reactivestreams.Publisher;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.cloud.client.loadbalancer.reactive.ReactorLoadBalancerExchangeFilterFunction;
import org.springframework.core.io.buffer.DataBuffer;
import org.springframework.core.io.buffer.DefaultDataBufferFactory;
import org.springframework.http.client.reactive.ClientHttpRequest;
import org.springframework.http.client.reactive.ClientHttpRequestDecorator;
import org.springframework.web.reactive.function.BodyInserter;
import org.springframework.web.reactive.function.client.ClientRequest;
import org.springframework.web.reactive.function.client.ClientResponse;
import org.springframework.web.reactive.function.client.ExchangeFunction;
import org.springframework.web.reactive.function.client.ExchangeStrategies;
import org.springframework.web.reactive.function.client.WebClientRequestException;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** Applies the callee's rules to WebClient's calls. */
final class WebClientAttempts implements BeanPostProcessor {
  /** Leaves an application's subclass alone, because it may be injected by its own type. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return bean.getClass() == ReactorLoadBalancerExchangeFilterFunction.class
        ? new Retrying((ReactorLoadBalancerExchangeFilterFunction) bean)
        : bean;
  }

  private static final class Retrying extends ReactorLoadBalancerExchangeFilterFunction {
    private static final Duration DISCARD_MAX = Duration.ofSeconds(1);
    private static final ToIntFunction<ClientResponse> STATUS =
        Statuses.reader(ClientResponse.class, "rawStatusCode", "statusCode");

    private final ReactorLoadBalancerExchangeFilterFunction balancing;

    Retrying(ReactorLoadBalancerExchangeFilterFunction balancing) {
      super(null, Collections.emptyList());
      this.balancing = balancing;
    }

    @Override
    public Mono<ClientResponse> filter(ClientRequest request, ExchangeFunction next) {
      return Mono.defer(() -> run(new Attempts(request.url().getHost(), null), request, next));
    }

    private Mono<ClientResponse> run(Attempts call, ClientRequest request, ExchangeFunction next) {
      BodyCopy copy = new BodyCopy();
      ClientRequest repeatable =
          ClientRequest.from(request).body(new Repeatable(request.body(), call, copy)).build();
      ExchangeFunction timed =
          sent ->
              ReactiveAttempts.cut(
                  call,
                  next.exchange(sent),
                  late ->
                      new WebClientRequestException(
                          late, sent.method(), sent.url(), sent.headers()));
      return ReactiveAttempts.run(
          call,
          copy,
          () -> balancing.filter(repeatable, timed),
          response -> report(call, copy, response),
          Retrying::responseOf);
    }

    private static ClientResponse responseOf(Answer answer) {
      ClientResponse.Builder response =
          ClientResponse.create(answer.status, ExchangeStrategies.withDefaults());
      answer.headers.forEach(response::header);
      DataBuffer body = DefaultDataBufferFactory.sharedInstance.wrap(answer.body);
      return response.body(answer.body.length == 0 ? Flux.empty() : Flux.just(body)).build();
    }

    private static long report(Attempts call, BodyCopy copy, ClientResponse response) {
      UnaryOperator<String> headers = response.headers().asHttpHeaders()::getFirst;
      long pauseMs = call.answered(STATUS.applyAsInt(response), headers, copy.isAvailable());
      if (pauseMs != Attempts.NO_RETRY) {
        response
            .releaseBody()
            .timeout(DISCARD_MAX)
            .subscribe(
                null,
                error ->
                    LogFactory.getLog(Retrying.class).debug("cannot discard a response", error));
      }
      return pauseMs;
    }
  }

  /** Writes the application's body once, and its copy in later attempts. */
  private static final class Repeatable implements BodyInserter<Object, ClientHttpRequest> {
    private final BodyInserter<?, ? super ClientHttpRequest> body;
    private final Attempts call;
    private final BodyCopy copy;

    /** The encoder sets it, and with it the boundary of a multipart body. */
    private volatile String type;

    Repeatable(BodyInserter<?, ? super ClientHttpRequest> body, Attempts call, BodyCopy copy) {
      this.body = body;
      this.call = call;
      this.copy = copy;
    }

    @Override
    public Mono<Void> insert(ClientHttpRequest out, Context context) {
      byte[] bytes = copy.whole();
      if (bytes == null) {
        copy.start(call.mayRepeat());
        return body.insert(call.mayRepeat() ? copying(out) : out, context);
      } else if (type != null) {
        out.getHeaders().set("Content-Type", type);
      }
      if (bytes.length == 0) {
        return out.setComplete();
      }
      out.getHeaders().setContentLength(bytes.length);
      return out.writeWith(Mono.fromSupplier(() -> out.bufferFactory().wrap(bytes)));
    }

    private ClientHttpRequest copying(ClientHttpRequest out) {
      return new ClientHttpRequestDecorator(out) {
        @Override
        public Mono<Void> writeWith(Publisher<? extends DataBuffer> buffers) {
          type = getHeaders().getFirst("Content-Type");
          return super.writeWith(copy.copying(buffers));
        }

        @Override
        public Mono<Void> setComplete() {
          copy.finish();
          return super.setComplete();
        }
      };
    }
  }
}
