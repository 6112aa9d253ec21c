package probe;

import com.alibaba.ttl.threadpool.TtlExecutors;
import io.ssgovern.spring.DefaultFeignFallback;
import io.ssgovern.spring.ItemChangedEvent;
import io.ssgovern.spring.Lanes;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** An application that has left Spring Cloud Alibaba, and kept its habits. */
@SpringBootApplication
@EnableFeignClients
public class Moved {
  private static final List<String> SEEN = new CopyOnWriteArrayList<>();

  public static void main(String[] arguments) {
    SpringApplication.run(Moved.class, arguments);
  }

  @FeignClient(name = "flaky", contextId = "own", fallback = Spare.class)
  public interface WithFallback {
    @GetMapping("/{status}")
    String get(@PathVariable("status") int status);
  }

  @FeignClient(name = "flaky", contextId = "plain")
  public interface Plain {
    @GetMapping("/{status}")
    String get(@PathVariable("status") int status);
  }

  @Component
  public static class Spare implements WithFallback {
    @Override
    public String get(int status) {
      return "spare";
    }
  }

  @Bean
  DefaultFeignFallback forAll() {
    return (method, given, cause) ->
        method.getName() + " " + given[0] + " " + cause.getClass().getSimpleName();
  }

  @Component
  @RocketMQMessageListener(topic = "lanes", consumerGroup = "moved")
  public static class Listener implements RocketMQListener<String> {
    @Override
    public void onMessage(String text) {
      SEEN.add(text + " in " + Lanes.current());
    }
  }

  @RestController
  public static class Pages {
    private final ExecutorService pool =
        TtlExecutors.getTtlExecutorService(Executors.newSingleThreadExecutor());
    private final Message reused = new Message("lanes", "reused".getBytes());
    @Autowired WithFallback own;
    @Autowired Plain plain;
    @Autowired RocketMQTemplate rocket;
    private volatile String routes;

    @EventListener(condition = "#event.name() == 'routes.json'")
    public void follow(ItemChangedEvent event) {
      if (!event.text().contains("id")) {
        throw new IllegalArgumentException("a route needs an id");
      }
      routes = event.text();
    }

    @GetMapping("/routes")
    String routes() {
      return routes;
    }

    @GetMapping("/call/{status}")
    String call(@PathVariable("status") int status) {
      return own.get(status) + ", " + plain.get(status) + ", " + plain.equals(plain);
    }

    @GetMapping("/pooled")
    String pooled() throws Exception {
      return pool.submit(() -> Lanes.current()).get();
    }

    @GetMapping("/send")
    void send() throws Exception {
      rocket.syncSend("lanes", "sync");
      rocket.getProducer().send(reused);
      CompletableFuture<Object> sent = new CompletableFuture<>();
      rocket.asyncSend(
          "lanes",
          "async",
          new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
              sent.complete(result);
            }

            @Override
            public void onException(Throwable e) {
              sent.completeExceptionally(e);
            }
          });
      sent.get();
    }

    @GetMapping("/seen")
    List<String> seen() {
      return SEEN;
    }
  }
}
