package com.shop;

import java.util.Map;
import java.util.TreeMap;
import org.apache.dubbo.config.annotation.DubboReference;
import org.apache.dubbo.config.annotation.DubboService;
import org.apache.dubbo.config.spring.context.annotation.EnableDubbo;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** The service `stock` or its caller `orders`, whose code is the same with both kinds of client. */
@SpringBootApplication
@EnableFeignClients
@EnableDubbo
public class Mixed {
  private static final String APPLICATION = "spring.application.name";

  public static void main(String[] arguments) {
    SpringApplication.run(Mixed.class, arguments);
  }

  @RestController
  @DubboService
  @ConditionalOnProperty(name = APPLICATION, havingValue = "stock")
  public static class Stock implements Named {
    @Override
    @GetMapping("/name")
    public String name() {
      return System.getenv("NAME");
    }
  }

  @FeignClient("stock")
  public interface Peer {
    @GetMapping("/name")
    String name();
  }

  @RestController
  @ConditionalOnProperty(name = APPLICATION, havingValue = "orders")
  public static class Orders {
    // A retry would hide a loss.
    @DubboReference(check = false, retries = 0, timeout = 60_000)
    private Named dubbo;

    @Autowired private Peer feign;

    /** Returns how many of some calls each instance has answered. */
    @GetMapping("/{library}/{calls}")
    public Map<String, Integer> tally(@PathVariable String library, @PathVariable int calls) {
      Map<String, Integer> answers = new TreeMap<>();
      for (int i = 0; i < calls; i++) {
        answers.merge("dubbo".equals(library) ? dubbo.name() : feign.name(), 1, Integer::sum);
      }
      return answers;
    }
  }
}
