package probe;

import java.util.Map;
import java.util.TreeMap;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An application that shows its properties. */
@SpringBootApplication
@RestController
public class Settings {
  /** Learns a new value only from a refresh. */
  public static class Title {
    @Value("${shop.title:none}")
    private String text;

    public String text() {
      return text;
    }
  }

  /** Fails a refresh if the value is no number. */
  @ConfigurationProperties("pool")
  public static class Pool {
    private volatile String owner;

    public void setSize(int size) {}

    public String getOwner() {
      return owner;
    }

    public void setOwner(String owner) {
      this.owner = owner;
    }
  }

  private final ConfigurableEnvironment environment;
  private final Title title;
  private final Pool pool;

  Settings(ConfigurableEnvironment environment, Title title, Pool pool) {
    this.environment = environment;
    this.title = title;
    this.pool = pool;
  }

  @Bean
  @RefreshScope
  static Title title() {
    return new Title();
  }

  @Bean
  static Pool pool() {
    Pool pool = new Pool();
    pool.setOwner("code");
    return pool;
  }

  @GetMapping("/owner")
  String showOwner() {
    return pool.getOwner();
  }

  @GetMapping("/title")
  String showTitle() {
    return title.text();
  }

  /** Returns the value in effect of each property under `shop`. */
  @GetMapping("/shop")
  Map<String, String> showAll() {
    Map<String, String> found = new TreeMap<>();
    for (PropertySource<?> source : environment.getPropertySources()) {
      if (source instanceof EnumerablePropertySource) {
        for (String name : ((EnumerablePropertySource<?>) source).getPropertyNames()) {
          if (name.startsWith("shop.")) {
            found.put(name, String.valueOf(environment.getProperty(name, Object.class)));
          }
        }
      }
    }
    return found;
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Settings.class, arguments);
  }
}
