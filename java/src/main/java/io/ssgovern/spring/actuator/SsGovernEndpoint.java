package io.ssgovern.spring.actuator;

import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.config.ItemFollower;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.endpoint.annotation.Endpoint;
import org.springframework.boot.actuate.endpoint.annotation.ReadOperation;

/**
 * Shows the instances, rules and item versions that this process uses. It asks no node.
 *
 * <p>It leaves out the values of items, the answers of rules, and the metadata of instances, in
 * which Spring Boot Admin keeps a password.
 */
@Endpoint(id = "ssgovern")
public class SsGovernEndpoint {
  private final ObjectProvider<Follower> follower;
  private final ObjectProvider<ItemFollower> items;

  SsGovernEndpoint(ObjectProvider<Follower> follower, ObjectProvider<ItemFollower> items) {
    this.follower = follower;
    this.items = items;
  }

  /** Returns the state as maps and lists, which every JSON library can write. */
  @ReadOperation
  public Map<String, Object> state() {
    Map<String, Object> state = new LinkedHashMap<>();
    follower.ifAvailable(
        found -> {
          Map<String, Object> called = new TreeMap<>();
          found.subscriptions().stream()
              .filter(subscription -> subscription != found.own)
              .forEach(
                  subscription -> called.put(subscription.service, describe(subscription, true)));
          state.putAll(Json.object("service", found.caller.name, "connected", !found.isCutOff));
          state.putAll(Json.object("incoming", describe(found.own, false), "outgoing", called));
        });
    items.ifAvailable(found -> state.put("items", found.versions()));
    return state;
  }

  private static Map<String, Object> describe(Subscription service, boolean isCalled) {
    Target target = service.now();
    Map<String, Object> limits = new TreeMap<>();
    Map<String, Object> breakers = new TreeMap<>();
    for (Guard guard : service.guards()) {
      for (Guard.RuleView view : guard.views()) {
        Map<String, Object> counts =
            Json.object("passed", view.passed(), "refused", view.refused());
        if (view.isBreaker) {
          counts.put("open", view.openCircuits());
        }
        (view.isBreaker ? breakers : limits)
            .put(view.id + (guard.place == Guard.Place.BLOCK ? " (@Guarded)" : ""), counts);
      }
    }
    Map<String, Object> described =
        Json.object("rules", target.rules.ids, "limits", limits, "breakers", breakers);
    if (isCalled) {
      described.put(
          "instances",
          target.instances.stream().map(SsGovernEndpoint::describe).collect(Collectors.toList()));
    }
    return described;
  }

  private static Map<String, Object> describe(Target.Instance instance) {
    Map<String, Object> described =
        Json.object("id", instance.id, "host", instance.host, "port", instance.port);
    described.putAll(Json.object("healthy", instance.healthy, "weight", instance.weight));
    Stream.of("version", "zone", "lane")
        .forEach(label -> described.put(label, instance.labels.getOrDefault(label, "")));
    return described;
  }
}
