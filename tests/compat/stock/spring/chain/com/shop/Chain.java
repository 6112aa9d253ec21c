package com.shop;

import io.ssgovern.spring.Lanes;
import java.io.File;
import java.util.concurrent.locks.LockSupport;
import org.apache.dubbo.config.annotation.DubboReference;
import org.apache.dubbo.config.annotation.DubboService;
import org.apache.dubbo.config.spring.context.annotation.EnableDubbo;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Calls its own service through Feign, Dubbo and Feign again. Each hop adds its name and lane. */
@SpringBootApplication
@EnableFeignClients
@EnableDubbo
@RestController
public class Chain {
  // Dubbo would otherwise call this process without its registry, and a retry would hide a loss.
  @DubboReference(scope = "remote", check = false, retries = 0, timeout = 120_000)
  private Relay relay;

  @Autowired private Peer peer;

  public static void main(String[] arguments) {
    SpringApplication.run(Chain.class, arguments);
  }

  @GetMapping("/chain")
  public String chain() {
    return peer.dubbo();
  }

  /** With `held`, it first works until the test lets it go on. */
  @GetMapping("/dubbo")
  public String dubbo(@RequestParam(value = "held", defaultValue = "") String held) {
    hold(held, "web");
    return hop() + " " + relay.pass(held);
  }

  @GetMapping("/hop")
  public String last() {
    return hop();
  }

  @GetMapping("/transaction")
  @GlobalTransactional(timeoutMills = 600_000)
  public boolean transaction(@RequestParam(value = "held", defaultValue = "") String held) {
    hold(held, "transaction");
    return RootContext.getXID().equals(relay.transaction());
  }

  private static String hop() {
    return System.getenv("NAME") + "[" + Lanes.current() + "]";
  }

  private static void hold(String held, String place) {
    if (held.equals(place)) {
      System.out.println("holding in " + place);
      while (!new File(System.getProperty("user.home"), place).exists()) {
        LockSupport.parkNanos(20_000_000);
      }
    }
  }

  @FeignClient("stock")
  public interface Peer {
    @GetMapping("/dubbo")
    String dubbo();

    @GetMapping("/hop")
    String hop();
  }

  @DubboService
  public static class Provider implements Relay {
    @Autowired private Peer peer;

    @Override
    public String pass(String held) {
      hold(held, "provider");
      if (System.getenv("NAME").equals("broken")) {
        throw new IllegalStateException("this version fails every Dubbo call");
      }
      return hop() + " " + peer.hop();
    }

    @Override
    public String transaction() {
      return RootContext.getXID();
    }
  }
}
