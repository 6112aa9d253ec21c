package com.shop;

import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.web.bind.annotation.GetMapping;

/** The service that a breaker protects. */
@FeignClient("ledger")
public interface Ledger {
  @GetMapping("/book")
  String book();
}
