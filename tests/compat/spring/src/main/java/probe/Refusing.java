package probe;

import io.ssgovern.spring.CallRefusedException;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.annotation.Order;
import org.springframework.http.ResponseEntity;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.bind.annotation.CrossOrigin;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import org.springframework.web.cors.CorsConfiguration;
import org.springframework.web.cors.reactive.CorsWebFilter;
import org.springframework.web.filter.CorsFilter;
import org.springframework.web.server.WebExceptionHandler;
import reactor.core.publisher.Mono;

/** Allows one origin, in a mapping or in a late filter, and answers refusals by itself. */
@Configuration
public class Refusing {
  private static final String PAGE = "https://shop.example.com";

  private static CorsConfiguration policy() {
    CorsConfiguration policy = new CorsConfiguration();
    policy.addAllowedOrigin(PAGE);
    policy.setAllowCredentials(true);
    return policy;
  }

  @RestController
  static class Users {
    private final AtomicInteger calls = new AtomicInteger();

    @CrossOrigin(origins = PAGE, allowCredentials = "true")
    @GetMapping(path = "/users/{name}/info", produces = "text/plain")
    String info() {
      return String.valueOf(calls.incrementAndGet());
    }

    @CrossOrigin(origins = PAGE, allowCredentials = "true")
    @GetMapping(path = "/users/search", params = "by=full name")
    String search() {
      return "found";
    }
  }

  @RestControllerAdvice
  static class Advice {
    @ExceptionHandler
    ResponseEntity<Map<String, String>> refused(CallRefusedException e) {
      return ResponseEntity.status(e.status()).body(Collections.singletonMap("rule", e.rule()));
    }
  }

  @Configuration
  @ConditionalOnProperty("probe.filter")
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  static class Servlets {
    @Bean
    CorsFilter cors() {
      return new CorsFilter(request -> policy());
    }
  }

  @Configuration
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
  static class Reactive {
    @Bean
    @ConditionalOnProperty("probe.filter")
    CorsWebFilter cors() {
      return new CorsWebFilter(exchange -> policy());
    }

    /** Spring 5 gives the errors of filters to no advice. */
    @Bean
    @Order(-2)
    WebExceptionHandler errors() {
      return (exchange, e) -> {
        if (!(e instanceof CallRefusedException)) {
          return Mono.error(e);
        }
        CallRefusedException refused = (CallRefusedException) e;
        ServerHttpResponse response = exchange.getResponse();
        response.setRawStatusCode(refused.status());
        byte[] body = ("handler " + refused.rule()).getBytes();
        return response.writeWith(Mono.just(response.bufferFactory().wrap(body)));
      };
    }
  }
}
