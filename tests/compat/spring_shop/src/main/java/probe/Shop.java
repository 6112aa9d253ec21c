package probe;

import io.ssgovern.spring.CallFallback;
import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.Guarded;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FallbackFactory;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import reactor.core.publisher.Mono;

/** Has guarded methods, and Feign clients with fallbacks. */
@SpringBootApplication
@EnableFeignClients
@RestController
public class Shop {
  @Autowired Users users;
  @Autowired WithFallback withFallback;
  @Autowired WithFactory withFactory;

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  public static class User {
    public String name;

    static User named(String name) {
      User user = new User();
      user.name = name;
      return user;
    }
  }

  @Component
  static class Users {
    @Guarded(value = "mysql", fallback = "guest")
    public User findUser(String name) {
      if (name.equals("broken")) {
        throw new IllegalStateException("failed");
      }
      return User.named(name);
    }

    User guest(String name, CallRefusedException refusal) {
      return User.named("guest by " + refusal.kind());
    }

    @Guarded("mysql")
    public CompletableFuture<User> future(String name) {
      return CompletableFuture.supplyAsync(() -> User.named(name));
    }

    @Guarded(value = "mysql", operation = "reactive")
    public Mono<User> mono(String name) {
      return Mono.just(User.named(name));
    }
  }

  @FeignClient(name = "flaky", contextId = "one", fallback = Spare.class)
  interface WithFallback {
    @GetMapping("/{script}")
    String get(@PathVariable("script") String script);
  }

  @FeignClient(name = "flaky", contextId = "two", fallbackFactory = Spares.class)
  interface WithFactory {
    @GetMapping("/{script}")
    String get(@PathVariable("script") String script);
  }

  @Component
  static class Spare implements WithFallback {
    @Override
    public String get(String script) {
      return "fallback";
    }
  }

  @Component
  static class Spares implements FallbackFactory<WithFactory> {
    @Override
    public WithFactory create(Throwable cause) {
      return script -> "factory: " + cause.getMessage();
    }
  }

  @Bean
  static CallFallback named() {
    return (method, path) -> "{\"name\": \"bean for " + path + "\"}";
  }

  @GetMapping("/plain/{name}")
  String plain(@PathVariable String name) {
    return users.findUser(name).name;
  }

  @GetMapping("/future/{name}")
  CompletableFuture<String> future(@PathVariable String name) {
    return users.future(name).thenApply(user -> user.name);
  }

  @GetMapping("/mono/{name}")
  Mono<String> mono(@PathVariable String name) {
    return users.mono(name).map(user -> user.name);
  }

  @GetMapping("/feign/{kind}/{script}")
  String feign(@PathVariable String kind, @PathVariable String script) {
    return kind.equals("factory") ? withFactory.get(script) : withFallback.get(script);
  }

  @ExceptionHandler({CallRefusedException.class, IllegalStateException.class})
  String explain(RuntimeException error) {
    return error.getMessage();
  }
}
