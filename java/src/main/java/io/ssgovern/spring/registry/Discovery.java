package io.ssgovern.spring.registry;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import java.util.Collections;
import java.util.List;
import java.util.stream.Collectors;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.ReactiveDiscoveryClient;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Spring's view of the registry: the services of one group, and their available instances. */
public final class Discovery implements DiscoveryClient {
  private final Follower follower;

  public Discovery(Follower follower) {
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
    Subscription subscription = follower.follow(service);
    subscription.awaitReady();
    return subscription.now().instances.stream()
        .filter(instance -> instance.healthy)
        .map(instance -> new Endpoint(service, instance, Collections.emptyMap()))
        .collect(Collectors.toList());
  }

  /** Actuator's health check. The application works without nodes, so this asks none. */
  @Override
  public void probe() {}

  /** Returns the last names while no node answers. */
  @Override
  public List<String> getServices() {
    return follower.names();
  }

  /** The same for WebFlux and Spring Cloud Gateway. */
  public static final class Reactive implements ReactiveDiscoveryClient {
    private final Discovery blocking;

    public Reactive(Discovery blocking) {
      this.blocking = blocking;
    }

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
      return Flux.defer(() -> blocking.follower.follow(service).whenReady().flux())
          .thenMany(Flux.defer(() -> Flux.fromIterable(blocking.getInstances(service))));
    }

    @Override
    public Flux<String> getServices() {
      return Mono.fromSupplier(blocking::getServices)
          .subscribeOn(Schedulers.boundedElastic())
          .flatMapIterable(instances -> instances);
    }
  }
}
