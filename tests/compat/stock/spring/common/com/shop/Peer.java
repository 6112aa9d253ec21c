package com.shop;

import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.web.bind.annotation.GetMapping;

/** Any instance of this application, so that one application is both the caller and the callee. */
@FeignClient("${spring.application.name}")
public interface Peer {
  @GetMapping("/host")
  String host();
}
