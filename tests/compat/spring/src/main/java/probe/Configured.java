package probe;

import java.io.File;
import java.util.Map;
import java.util.TreeMap;
import org.apache.commons.logging.LogFactory;
import org.hibernate.validator.constraints.Range;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.validation.annotation.Validated;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** An application that shows what its beans have of its configuration. */
@Configuration
@EnableAutoConfiguration
@EnableConfigurationProperties(Configured.Pool.class)
@RestController
public class Configured {
  /** Cannot be created with the title "broken", nor while the file that it names exists. */
  public static class Title {
    private final String text;

    @Value("${cart.limit:0}")
    int limit;

    Title(String text) throws InterruptedException {
      if ("broken".equals(text)) {
        throw new IllegalStateException("no such title");
      }
      while (text.startsWith("/") && new File(text).exists()) {
        Thread.sleep(50);
      }
      this.text = text;
    }

    public String text() {
      return text;
    }
  }

  /** Counts how often it was bound. */
  @Validated
  @ConfigurationProperties("pool")
  public static class Pool {
    @Range(min = 1)
    private int size = 1;

    private String url = "";
    private String phrase = "";
    volatile int bindings;

    public int getSize() {
      return size;
    }

    public void setSize(int size) {
      this.size = size;
      bindings++;
    }

    public String getUrl() {
      return url;
    }

    public void setUrl(String url) {
      this.url = url;
    }

    public String getPhrase() {
      return phrase;
    }

    public void setPhrase(String phrase) {
      this.phrase = phrase;
    }
  }

  @Value("${cart.fixed:none}")
  private String fixed;

  @Autowired private Environment environment;
  @Autowired private ApplicationContext context;

  @Bean
  @RefreshScope
  static Title title(@Value("${cart.title:none}") String text) throws InterruptedException {
    return new Title(text);
  }

  @GetMapping("/beans")
  Map<String, Object> beans() {
    Pool pool = context.getBean(Pool.class);
    Map<String, Object> found = new TreeMap<>();
    found.put("title", context.getBean("title", Title.class).text());
    found.put("size", pool.getSize());
    found.put("url", pool.getUrl());
    found.put("bindings", pool.bindings);
    found.put("debug", LogFactory.getLog("probe.quiet").isDebugEnabled());
    return found;
  }

  @GetMapping("/property")
  String property(@RequestParam("name") String name) {
    return environment.getProperty(name, "unset");
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Configured.class, arguments);
  }
}
