package com.shop;

import feign.FeignException;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Calls a service that the test can make fail, and passes on the status that it gets. */
@RestController
public class Payments {
  private final Ledger ledger;

  Payments(Ledger ledger) {
    this.ledger = ledger;
  }

  @GetMapping("/pay")
  public ResponseEntity<String> pay() {
    try {
      return ResponseEntity.ok(ledger.book());
    } catch (FeignException failure) {
      return ResponseEntity.status(failure.status()).body(failure.getMessage());
    }
  }
}
