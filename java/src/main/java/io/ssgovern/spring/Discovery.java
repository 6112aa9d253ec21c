package io.ssgovern.spring;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Spring's view of the registry: the services of one group, and their available instances. */
final class Discovery implements DiscoveryClient {
  private static final Log LOG = LogFactory.getLog(Discovery.class);

  private final Nodes nodes;
  private final String group;
  private final Follower follower;
  private volatile List<String> names = List.of();

  Discovery(Nodes nodes, String group, Follower follower) {
    this.nodes = nodes;
    this.group = group;
    this.follower = follower;
  }

  @Override
  public String description() {
    return "ss-govern";
  }

  /** Ahead of an old discovery starter that is still on the class path. */
  @Override
  public int getOrder() {
    return DEFAULT_ORDER - 1;
  }

  @Override
  public List<ServiceInstance> getInstances(String service) {
    Follower.Followed followed = follower.follow(service);
    followed.ready.join();
    return Target.only(followed.now().instances, Target.Instance::healthy).stream()
        .<ServiceInstance>map(each -> new Endpoint(service, each, Map.of()))
        .toList();
  }

  /** Returns the last names while no node answers, so that the application stays healthy. */
  @Override
  public List<String> getServices() {
    if (follower.isCutOff) {
      // Actuator's health check asks this, and must not wait for each node to time out.
      return names;
    }
    try {
      List<String> found = new ArrayList<>();
      String token = "";
      do {
        String query = "group=" + Facts.quote(group, "") + "&page_token=" + Facts.quote(token, "");
        Json page = nodes.send("GET", "services?" + query, null, null, Duration.ZERO);
        found.addAll(page.get("services").list(each -> each.text("service")));
        token = page.text("next_page_token");
      } while (!token.isEmpty());
      names = List.copyOf(found);
    } catch (IOException e) {
      LOG.warn("cannot list the services, and keeping their last names: " + e.getMessage());
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    return names;
  }

  /** The same for WebFlux and Spring Cloud Gateway. */
  record Reactive(Discovery blocking) implements ReactiveDiscoveryClient {
    @Override
    public String description() {
      return blocking.description();
    }

    @Override
    public int getOrder() {
      return blocking.getOrder();
    }

    @Override
    public Flux<ServiceInstance> getInstances(String service) {
      return Flux.defer(() -> Balancer.ready(blocking.follower.follow(service)).flux())
          .thenMany(Flux.defer(() -> Flux.fromIterable(blocking.getInstances(service))));
    }

    @Override
    public Flux<String> getServices() {
      return Mono.fromSupplier(blocking::getServices)
          .subscribeOn(Schedulers.boundedElastic())
          .flatMapIterable(each -> each);
    }
  }
}
