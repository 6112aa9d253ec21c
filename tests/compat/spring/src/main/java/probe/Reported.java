package probe;

import io.micrometer.core.instrument.Metrics;
import io.ssgovern.spring.Guarded;
import java.net.URI;
import java.time.Duration;
import java.util.concurrent.Callable;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.logging.LoggingInitializationContext;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;

/** Adds to Clients what only telemetry shows: meters, a log, an exception and fixed addresses. */
@RestController
class Reported {
  @FeignClient(name = "fixed", url = "http://127.0.0.1")
  interface Fixed {
    @GetMapping("/200")
    String get(URI base);
  }

  static class Cache {
    @Guarded("cache")
    public String read() {
      return "cached";
    }
  }

  @Autowired BeanFactory beans;

  @GetMapping("/sell/item/{name}")
  String sell(@PathVariable("name") String name) {
    Metrics.counter("shop.sold", "item", "book").increment();
    Metrics.timer("shop.packing").record(Duration.ofMillis(250));
    LogFactory.getLog(Reported.class).info("selling");
    LogFactory.getLog(Reported.class).warn("few left of " + name + " 书");
    return beans.getBean(Cache.class).read();
  }

  @GetMapping("/boom")
  String boom() {
    throw new IllegalStateException("no price", new ArithmeticException("root cause"));
  }

  @GetMapping("/later/{script}")
  Callable<String> later(@PathVariable("script") String script) {
    RestTemplate client = beans.getBean(RestTemplate.class);
    return () -> client.getForObject("http://flaky/" + script, String.class);
  }

  /** Replaces every appender, as a refresh with Spring's bootstrap context does. */
  @GetMapping("/reload-log")
  void reloadLog() {
    LoggingSystem logging = beans.getBean(LoggingSystem.class);
    ConfigurableEnvironment environment = beans.getBean(ConfigurableEnvironment.class);
    logging.cleanUp();
    logging.initialize(new LoggingInitializationContext(environment), null, null);
  }

  @GetMapping("/fixed/{client}/{port}")
  String fixed(@PathVariable("client") String client, @PathVariable("port") int port) {
    String url = "http://127.0.0.1:" + port;
    if ("feign".equals(client)) {
      return beans.getBean(Fixed.class).get(URI.create(url));
    } else if ("template".equals(client)) {
      return beans.getBean("plain", RestTemplate.class).getForObject(url + "/200", String.class);
    }
    WebClient web = beans.getBean(WebClient.class);
    return web.get().uri(url + "/200").retrieve().bodyToMono(String.class).block();
  }

  @Bean
  static Cache cache() {
    return new Cache();
  }

  @Bean(autowireCandidate = false)
  static RestTemplate plain() {
    return new RestTemplate();
  }

  /** Only Spring 5 has this field. */
  @Bean(autowireCandidate = false)
  static RestTemplate streaming() {
    RestTemplate client = new RestTemplate();
    DirectFieldAccessor factory = new DirectFieldAccessor(client.getRequestFactory());
    if (factory.isWritableProperty("bufferRequestBody")) {
      factory.setPropertyValue("bufferRequestBody", false);
    }
    return client;
  }

  @Bean
  static WebClient plainWeb() {
    return WebClient.create();
  }
}
