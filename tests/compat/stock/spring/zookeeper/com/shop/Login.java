package com.shop;

import java.nio.charset.StandardCharsets;
import org.springframework.boot.BootstrapRegistry;
import org.springframework.boot.BootstrapRegistryInitializer;
import org.springframework.cloud.zookeeper.CuratorFrameworkCustomizer;

public class Login implements BootstrapRegistryInitializer {
  @Override
  public void initialize(BootstrapRegistry registry) {
    byte[] login = ("shop:" + System.getenv("SHOP_TOKEN")).getBytes(StandardCharsets.UTF_8);
    CuratorFrameworkCustomizer customizer = builder -> builder.authorization("digest", login);
    registry.register(CuratorFrameworkCustomizer.class, context -> customizer);
  }
}
