package field;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.locks.LockSupport;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.http.client.HttpComponentsClientHttpRequestFactory;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

/** A small application with Jasypt, Feign and Apache's client, for every version of Spring. */
@SpringBootApplication
@EnableFeignClients
public class Shop {
  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  @Bean
  @LoadBalanced
  RestTemplate template() {
    return new RestTemplate(new HttpComponentsClientHttpRequestFactory());
  }

  @Bean
  @ConfigurationProperties("mail")
  Mail mail() {
    Mail mail = new Mail();
    mail.setSender("code");
    return mail;
  }

  @FeignClient("flaky")
  interface Flaky {
    @GetMapping("/{script}")
    String get(@PathVariable("script") String script);
  }

  public static class Mail {
    private volatile String sender;
    private volatile List<String> hosts = new ArrayList<>();

    public String getSender() {
      return sender;
    }

    public void setSender(String sender) {
      this.sender = sender;
    }

    public List<String> getHosts() {
      return hosts;
    }

    public void setHosts(List<String> hosts) {
      this.hosts = hosts;
    }
  }

  @Component
  @ConfigurationProperties("pay")
  public static class Pay {
    private volatile int fee;

    public int getFee() {
      return fee;
    }

    public void setFee(int fee) {
      this.fee = fee;
    }
  }

  @Component
  @ConfigurationProperties("files")
  public static class Files {
    private static volatile String path;

    public void setPath(String path) {
      Files.path = path;
    }
  }

  @RestController
  static class Pages {
    private final Set<String> seen = new ConcurrentSkipListSet<>();
    private final Pay pay;
    private final Mail mail;
    @Autowired Flaky flaky;
    @Autowired RestTemplate template;

    @Autowired Environment environment;

    Pages(Pay pay, Mail mail) {
      this.pay = pay;
      this.mail = mail;
    }

    /** Starts a thread that keeps reading the beans. */
    @GetMapping("/watch")
    void watch() {
      Thread reader =
          new Thread(
              () -> {
                for (; ; LockSupport.parkNanos(20_000)) {
                  seen.add(values());
                }
              });
      reader.setDaemon(true);
      reader.start();
    }

    @GetMapping("/seen")
    String seen() {
      return String.join("\n", seen);
    }

    @GetMapping("/values")
    String values() {
      return pay.getFee()
          + " "
          + mail.getSender()
          + " "
          + new ArrayList<>(mail.getHosts())
          + " "
          + Files.path;
    }

    @GetMapping("/property/{name}")
    String property(@PathVariable("name") String name) {
      return environment.getProperty(name);
    }

    @GetMapping("/call/{client}/{script}")
    String call(@PathVariable("client") String client, @PathVariable("script") String script) {
      try {
        return "feign".equals(client)
            ? flaky.get(script)
            : template.getForObject("http://flaky/" + script, String.class);
      } catch (RuntimeException e) {
        return e.toString();
      }
    }
  }
}
