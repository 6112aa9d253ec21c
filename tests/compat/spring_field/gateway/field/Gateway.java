package field;

import java.nio.charset.StandardCharsets;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.Order;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.cors.CorsConfiguration;
import org.springframework.web.cors.reactive.CorsWebFilter;
import org.springframework.web.server.WebExceptionHandler;
import reactor.core.publisher.Mono;

/** A gateway with CORS, a filter and an exception handler of its own, as most systems have. */
@SpringBootApplication
public class Gateway {
  public static void main(String[] arguments) {
    SpringApplication.run(Gateway.class, arguments);
  }

  @Bean
  CorsWebFilter cors() {
    return new CorsWebFilter(exchange -> new CorsConfiguration().applyPermitDefaultValues());
  }

  @Bean
  GlobalFilter marking() {
    return (exchange, chain) ->
        chain.filter(exchange.mutate().request(each -> each.header("x-edge", "passed")).build());
  }

  @Bean
  @Order(-2)
  WebExceptionHandler failures() {
    return (exchange, failure) -> {
      ServerHttpResponse response = exchange.getResponse();
      response.setRawStatusCode(502);
      byte[] body = "the gateway's own answer".getBytes(StandardCharsets.UTF_8);
      return response.writeWith(Mono.just(response.bufferFactory().wrap(body)));
    };
  }
}
