package com.shop;

import io.seata.core.context.RootContext;
import org.apache.dubbo.config.annotation.DubboService;

/** Each application has its own Dubbo group, so that it calls only its own instances. */
@DubboService(group = "${spring.application.name}")
public class StockService implements Stock {
  @Override
  public String host() {
    return System.getenv("HOST");
  }

  @Override
  public String transaction() {
    return RootContext.getXID();
  }
}
