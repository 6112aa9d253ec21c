package probe;

import feign.Retryer;
import io.ssgovern.spring.CallFallback;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.http.HttpEntity;
import org.springframework.http.HttpMethod;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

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

  /** Its Retryer would send each failed call five times. */
  @FeignClient(name = "flaky", configuration = Retryer.Default.class)
  interface Flaky {
    @GetMapping("/{script}")
    String get(@PathVariable("script") String script);

    @PutMapping("/{script}")
    String put(@PathVariable("script") String script, String body);

    @PostMapping("/{script}")
    String post(@PathVariable("script") String script, String body);
  }

  interface Getter {
    String get(String url);
  }

  static class Later {
    @Async
    public CompletableFuture<String> get(Supplier<String> call) {
      return CompletableFuture.completedFuture(call.get());
    }
  }

  @RestController
  static class Calls {
    @Autowired BeanFactory beans;

    @GetMapping("/{client}/{service}")
    String call(@PathVariable("client") String client, @PathVariable("service") String service) {
      String url = "http://" + service + "/";
      Supplier<String> plain =
          () -> beans.getBean(RestTemplate.class).getForObject(url, String.class);
      DiscoveryClient discovery = beans.getBean(DiscoveryClient.class);
      switch (client) {
        case "template":
          return plain.get();
        case "rest":
          return beans.getBean(Getter.class).get(url);
        case "web":
          return twice(url);
        case "feign":
          return beans.getBean(Stock.class).get();
        case "async":
          return beans.getBean(Later.class).get(plain).join();
        case "pool":
          return CompletableFuture.supplyAsync(plain, beans.getBean("pool", Executor.class)).join();
        case "self":
          return beans.getBean(Registration.class).getUri().toString();
        default:
          return discovery.getServices() + " " + discovery.getInstances(service).size();
      }
    }

    /** Passes a request on to the service flaky. */
    @RequestMapping("/flaky/{client}/{script}")
    String flaky(
        HttpMethod method,
        @PathVariable("client") String client,
        @PathVariable("script") String script,
        @RequestBody(required = false) String body) {
      String url = "http://flaky/" + script;
      if ("template".equals(client)) {
        RestTemplate template = beans.getBean(RestTemplate.class);
        return template.exchange(url, method, new HttpEntity<>(body), String.class).getBody();
      } else if ("rest".equals(client)) {
        return beans.getBean(Getter.class).get(url);
      } else if ("web".equals(client)) {
        WebClient web = beans.getBean("web", WebClient.Builder.class).build();
        // As with a forwarded stream, only the first subscriber receives the body.
        AtomicReference<String> once = new AtomicReference<>(body);
        return web.method(method)
            .uri(url)
            .body(Mono.fromSupplier(() -> once.getAndSet(null)), String.class)
            .retrieve()
            .bodyToMono(String.class)
            .block();
      }
      Flaky feign = beans.getBean(Flaky.class);
      if (body == null) {
        return feign.get(script);
      }
      return HttpMethod.PUT.equals(method) ? feign.put(script, body) : feign.post(script, body);
    }

    /** As flaky, but returns the exception. A client such as template-Jdk names its factory. */
    @GetMapping("/tried/{client}/{script}")
    String tried(@PathVariable("client") String client, @PathVariable("script") String script)
        throws ReflectiveOperationException {
      try {
        if (!client.startsWith("template-")) {
          return flaky(HttpMethod.GET, client, script, null);
        }
        String type =
            "org.springframework.http.client." + client.split("-")[1] + "ClientHttpRequestFactory";
        RestTemplate template =
            new RestTemplate(
                (ClientHttpRequestFactory) Class.forName(type).getConstructor().newInstance());
        template.setInterceptors(beans.getBean(RestTemplate.class).getInterceptors());
        return template.getForObject("http://flaky/" + script, String.class);
      } catch (RuntimeException e) {
        return "failed: " + e;
      }
    }

    /** Stops waiting for a call after a second, as Resilience4j's TimeLimiter does. */
    @GetMapping("/impatient/{script}")
    Mono<String> impatient(@PathVariable("script") String script) {
      WebClient web = beans.getBean("web", WebClient.Builder.class).build();
      Mono<String> call =
          web.get().uri("http://flaky/" + script).retrieve().bodyToMono(String.class);
      return call.timeout(Duration.ofSeconds(1), Mono.just("cancelled"));
    }

    @GetMapping("/sentinel")
    String rulesInSentinel() throws ReflectiveOperationException {
      Class<?> manager = Class.forName("com.alibaba.csp.sentinel.slots.block.flow.FlowRuleManager");
      return manager.getMethod("getRules").invoke(null).toString();
    }

    @GetMapping("/breakers")
    String breakers() {
      return beans.getBean(CircuitBreakerFactory.class).getClass().getName();
    }

    @GetMapping("/")
    String answer() {
      return "clients";
    }

    @GetMapping("/callable/{service}")
    Callable<String> later(@PathVariable("service") String service) {
      return () -> call("template", service);
    }

    /** The second call starts in a thread of Netty. */
    private String twice(String url) {
      WebClient client = beans.getBean("web", WebClient.Builder.class).build();
      Mono<String> call = client.get().uri(url).retrieve().bodyToMono(String.class);
      return call.then(call).block();
    }
  }

  @Bean
  @LoadBalanced
  RestTemplate template() {
    return new RestTemplate();
  }

  /** Registers a data source as Sentinel's manual shows. Not every release has Sentinel. */
  @Bean
  @ConditionalOnProperty("probe.own-source")
  ApplicationRunner ownSource() {
    return arguments -> {
      String sentinel = "com.alibaba.csp.sentinel.";
      Object property =
          Class.forName(sentinel + "property.DynamicSentinelProperty")
              .getConstructor(Object.class)
              .newInstance(new ArrayList<>());
      Class.forName(sentinel + "slots.block.flow.FlowRuleManager")
          .getMethod("register2Property", Class.forName(sentinel + "property.SentinelProperty"))
          .invoke(null, property);
    };
  }

  @Bean
  CallFallback probed() {
    return (method, path) -> "\"fallback\"";
  }

  @Bean
  ThreadPoolTaskExecutor pool() {
    return new ThreadPoolTaskExecutor();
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
