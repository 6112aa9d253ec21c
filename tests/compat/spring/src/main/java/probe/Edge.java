package probe;

import io.ssgovern.spring.CallFallback;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;

/** Spring Cloud Gateway; its routes come from the arguments. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class Edge {
  @Bean
  CallFallback probed() {
    return (method, path) -> "\"fallback\"";
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Edge.class, arguments);
  }
}
