package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An ordinary Spring Cloud service: none of its code names ss-govern. */
@SpringBootApplication
@EnableFeignClients
@RestController
public class Cart {
  @FeignClient("${cart.stock:stock}")
  interface Stock {
    @GetMapping("/")
    String level();
  }

  private final Stock stock;
  private final Environment settings;

  Cart(Stock stock, Environment settings) {
    this.stock = stock;
    this.settings = settings;
  }

  @GetMapping("/")
  String show() {
    String version = settings.getProperty("spring.application.version");
    return settings.getProperty("cart.title", "cart") + "-" + version + " " + stock.level();
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Cart.class, arguments);
  }
}
