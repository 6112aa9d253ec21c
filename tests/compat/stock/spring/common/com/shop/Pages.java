package com.shop;

import java.util.List;
import java.util.stream.Collectors;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Shows the application's configuration and lists of instances, and calls another instance. */
@RestController
public class Pages {
  private final DiscoveryClient discovery;
  private final Peer peer;

  Pages(DiscoveryClient discovery, Peer peer) {
    this.discovery = discovery;
    this.peer = peer;
  }

  @GetMapping("/instances/{service}")
  public List<String> instances(@PathVariable("service") String service) {
    return discovery.getInstances(service).stream()
        .map(each -> each.getHost() + ":" + each.getPort())
        .collect(Collectors.toList());
  }

  @GetMapping("/host")
  public String host() throws InterruptedException {
    // A stop must meet running requests.
    Thread.sleep(200);
    return System.getenv("HOST");
  }

  @GetMapping("/call")
  public String call() {
    return peer.host();
  }

  @GetMapping("/search")
  public String search() {
    return "found";
  }

  @RestController
  @RefreshScope
  public static class Title {
    @Value("${title}")
    private String title;

    @GetMapping("/title")
    public String title() {
      return title;
    }
  }
}
