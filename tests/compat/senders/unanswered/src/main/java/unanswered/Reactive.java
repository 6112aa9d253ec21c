package unanswered;

import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.web.embedded.netty.NettyReactiveWebServerFactory;
import org.springframework.cloud.gateway.route.RouteLocator;
import org.springframework.cloud.gateway.route.builder.RouteLocatorBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

/** WebFlux with a WebClient, and Spring Cloud Gateway below /gateway. */
@EnableAutoConfiguration
@RestController
public class Reactive {
  @GetMapping("/hang")
  Mono<String> hang() {
    return Mono.just("late").delayElement(Duration.ofSeconds(3));
  }

  @GetMapping("/call/{how}")
  Mono<String> call(@PathVariable String how) {
    var answer = WebClient.create(System.getenv("CALLEE")).get().uri("/" + how).retrieve();
    return answer.bodyToMono(String.class).timeout(Duration.ofSeconds(2));
  }

  @Bean
  NettyReactiveWebServerFactory netty() {
    return new NettyReactiveWebServerFactory();
  }

  @Bean
  RouteLocator routes(RouteLocatorBuilder routes) {
    return routes
        .routes()
        .route(
            "callee",
            each ->
                each.path("/gateway/call/*")
                    .filters(filters -> filters.stripPrefix(2))
                    .metadata("response-timeout", 2000)
                    .uri(System.getenv("CALLEE")))
        .build();
  }

  public static void main(String[] arguments) {
    System.setProperty("spring.main.web-application-type", "reactive");
    SpringApplication.run(Reactive.class, arguments);
  }
}
