package com.shop;

import feign.FeignException;
import io.micrometer.core.instrument.MeterRegistry;
import io.ssgovern.spring.Guarded;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.LoggerFactory;
import org.springframework.cloud.openfeign.FeignClientBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Calls any service with Feign, and fails on demand. */
@RestController
public class Front {
  private final Map<String, Callee> callees = new ConcurrentHashMap<>();
  private final FeignClientBuilder clients;
  private final MeterRegistry meters;

  Front(ApplicationContext context, MeterRegistry meters) {
    this.clients = new FeignClientBuilder(context);
    this.meters = meters;
  }

  /** Any service. */
  public interface Callee {
    @GetMapping("/{page}")
    String get(@PathVariable("page") String page);
  }

  @GetMapping("/to/{service}/{page}")
  public ResponseEntity<String> call(@PathVariable String service, @PathVariable String page) {
    Callee callee =
        callees.computeIfAbsent(service, name -> clients.forType(Callee.class, name).build());
    try {
      return ResponseEntity.ok(callee.get(page));
    } catch (FeignException failure) {
      return ResponseEntity.status(failure.status()).body(failure.getMessage());
    }
  }

  @GetMapping("/guarded")
  @Guarded("redis")
  public String guarded() {
    return "ran";
  }

  @GetMapping("/fail/{mark}")
  public ResponseEntity<String> fail(@PathVariable String mark) {
    meters.counter("cards.declined").increment();
    LoggerFactory.getLogger(Front.class).error("declined {}", mark);
    return ResponseEntity.status(500).body("");
  }
}
