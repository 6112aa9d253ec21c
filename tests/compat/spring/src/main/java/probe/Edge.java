package probe;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Spring Cloud Gateway; its routes come from the arguments. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class Edge {
  public static void main(String[] arguments) {
    SpringApplication.run(Edge.class, arguments);
  }
}
