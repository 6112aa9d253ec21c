package probe;

import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.context.ApplicationContext;

/** Two applications with the starter and Spring Cloud Config. See fault_reports.py for the output. */
@SpringBootApplication
public class SpringClients {
  public static void main(String[] arguments) throws InterruptedException {
    var writer = start(nodes("http://%s:8888"), "--server.port=8004");
    var reader = start("http://127.0.0.1:8888", "--spring.main.web-application-type=none");
    while (true) {
      report(writer, "starter writer", "spring-config reader");
      report(reader, "starter reader", "spring-config-balanced reader");
      Thread.sleep(500);
    }
  }

  static String nodes(String form) {
    return Stream.of(System.getenv("NODES").split(","))
        .map(form::formatted)
        .collect(Collectors.joining(","));
  }

  static ApplicationContext start(String configServers, String web) {
    return SpringApplication.run(
        SpringClients.class,
        web,
        "--spring.application.name=orders",
        "--logging.level.root=warn",
        "--spring.config.import=configserver:",
        "--spring.cloud.config.uri=" + configServers,
        "--spring.cloud.config.request-read-timeout=5000",
        "--ssgovern.host=" + System.getenv("HOST"),
        "--ssgovern.server=" + nodes("%s:7421"));
  }

  static void report(ApplicationContext context, String starter, String config) {
    var instances = context.getBean(DiscoveryClient.class).getInstances("orders");
    System.out.println(starter + " list " + instances.stream().map(e -> e.getPort()).toList());
    System.out.println(config + " item " + context.getEnvironment().getProperty("tick"));
  }
}
