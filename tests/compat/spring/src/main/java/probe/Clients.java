package probe;

import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;

/** A servlet application that calls a service with the client that the path names. */
@SpringBootConfiguration
@EnableAutoConfiguration
@EnableAsync
@EnableFeignClients
@Import({Clients.Calls.class, Clients.Later.class})
public class Clients {
  @FeignClient("stock")
  interface Stock {
    @GetMapping("/")
    String get();
  }

  static class Later {
    @Async
    public CompletableFuture<String> get(RestTemplate client, String url) {
      return CompletableFuture.completedFuture(client.getForObject(url, String.class));
    }
  }

  @RestController
  record Calls(BeanFactory beans) {
    @GetMapping("/{client}/{service}")
    String call(@PathVariable("client") String client, @PathVariable("service") String service) {
      String url = "http://" + service + "/";
      RestTemplate template = beans.getBean(RestTemplate.class);
      DiscoveryClient discovery = beans.getBean(DiscoveryClient.class);
      return switch (client) {
        case "template" -> template.getForObject(url, String.class);
        case "rest" -> rest(url);
        case "web" -> twice(url);
        case "feign" -> beans.getBean(Stock.class).get();
        case "async" -> beans.getBean(Later.class).get(template, url).join();
        default -> discovery.getServices() + " " + discovery.getInstances(service).size();
      };
    }

    private String rest(String url) {
      RestClient client = beans.getBean("rest", RestClient.Builder.class).build();
      return client.get().uri(url).retrieve().body(String.class);
    }

    /** The second call starts in a thread of Netty. */
    private String twice(String url) {
      WebClient client = beans.getBean("web", WebClient.Builder.class).build();
      var call = client.get().uri(url).retrieve().bodyToMono(String.class);
      return call.then(call).block();
    }
  }

  @Bean
  @LoadBalanced
  RestTemplate template() {
    return new RestTemplate();
  }

  @Bean
  @LoadBalanced
  RestClient.Builder rest() {
    return RestClient.builder();
  }

  @Bean
  @LoadBalanced
  WebClient.Builder web() {
    return WebClient.builder();
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Clients.class, arguments);
  }
}
