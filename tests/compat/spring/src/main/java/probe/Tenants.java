package probe;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.Guarded;
import io.ssgovern.spring.LimitKey;
import java.util.Locale;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** A service, on servlets or WebFlux, with the keys of the manual's guide to limits by tenant. */
@SpringBootConfiguration
@EnableAutoConfiguration
@Import(Tenants.Orders.class)
public class Tenants {
  static class ApiKeys {
    /** Throws for a request without an API key. */
    String tenantOf(String apiKey) {
      return apiKey.startsWith("secret-") ? apiKey.substring(7).toLowerCase(Locale.ROOT) : null;
    }
  }

  @Bean
  ApiKeys apiKeys() {
    return new ApiKeys();
  }

  @Bean
  LimitKey tenant(ApiKeys apiKeys) {
    return request -> apiKeys.tenantOf(request.header("x-api-key"));
  }

  @RestController
  static class Orders {
    @GetMapping("/orders")
    public String orders() {
      return "laptop";
    }

    @GetMapping("/reports/{user}")
    @Guarded("reports")
    public String report(@PathVariable("user") long user) {
      return "report";
    }

    @ExceptionHandler
    public ResponseEntity<String> refused(CallRefusedException e) {
      return ResponseEntity.status(e.status()).body(e.rule());
    }
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Tenants.class, arguments);
  }
}
