package unanswered;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.web.client.RestTemplateBuilder;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Spring MVC on Tomcat, with a RestTemplate. */
@EnableAutoConfiguration
@RestController
public class Servlets {
  @GetMapping("/hang")
  String hang() throws InterruptedException {
    Thread.sleep(3000);
    return "late";
  }

  @GetMapping("/hang-async")
  CompletableFuture<String> hangAsync() {
    return new CompletableFuture<String>().completeOnTimeout("late", 3, TimeUnit.SECONDS);
  }

  @GetMapping("/call/{how}")
  String call(@PathVariable String how) {
    var client = new RestTemplateBuilder().readTimeout(Duration.ofSeconds(2)).build();
    return client.getForObject(System.getenv("CALLEE") + "/" + how, String.class);
  }

  public static void main(String[] arguments) {
    System.setProperty("spring.cloud.gateway.server.webflux.enabled", "false");
    SpringApplication.run(Servlets.class, arguments);
  }
}
