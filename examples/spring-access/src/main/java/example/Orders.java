package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An ordinary Spring service: none of its code names ss-govern. */
@SpringBootApplication
@RestController
public class Orders {
  private final Environment settings;

  Orders(Environment settings) {
    this.settings = settings;
  }

  @GetMapping("/title")
  String title() {
    return settings.getProperty("orders.title") + "\n";
  }

  @GetMapping("/search")
  String search() {
    return "nothing found\n";
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Orders.class, arguments);
  }
}
