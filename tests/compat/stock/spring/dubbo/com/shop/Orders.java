package com.shop;

import io.seata.core.context.RootContext;
import io.seata.spring.annotation.GlobalTransactional;
import org.apache.dubbo.config.annotation.DubboReference;
import org.apache.dubbo.config.spring.context.annotation.EnableDubbo;
import org.springframework.context.annotation.Configuration;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Calls Dubbo, also within a global transaction. */
@RestController
public class Orders {
  // The provider is this application, which Dubbo would otherwise call without its registry.
  @DubboReference(group = "${spring.application.name}", scope = "remote", check = false)
  private Stock stock;

  @GetMapping("/dubbo")
  public String dubbo() {
    return stock.host();
  }

  @GetMapping("/transaction")
  @GlobalTransactional
  public String transaction() {
    if (!RootContext.getXID().equals(stock.transaction())) {
      throw new IllegalStateException("the Dubbo call has left the transaction");
    }
    return System.getenv("HOST");
  }

  @Configuration
  @EnableDubbo
  static class Dubbo {}
}
