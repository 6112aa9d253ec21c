package com.shop;

import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Shows a property that only a {@code @Bean} method sets, as a gateway's locator has them. */
@RestController
public class Money {
  private final Settings settings = new Settings();

  public static class Settings {
    private String currency = "none";

    public String getCurrency() {
      return currency;
    }

    public void setCurrency(String currency) {
      this.currency = currency;
    }
  }

  @Bean
  @ConfigurationProperties("money")
  Settings moneySettings() {
    settings.setCurrency("EUR");
    return settings;
  }

  @GetMapping("/currency")
  public String currency() {
    return settings.getCurrency();
  }
}
