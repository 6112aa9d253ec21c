package io.ssgovern.spring.actuator;

import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.Meter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Gives each limit and breaker its meters for as long as the rule is in force. */
final class RuleMeters implements MeterBinder {
  private final Follower follower;

  RuleMeters(Follower follower) {
    this.follower = follower;
  }

  @Override
  public void bindTo(MeterRegistry registry) {
    Binding binding = new Binding(registry);
    follower.listen(target -> follower.later(0, binding::update));
  }

  /** The meters in one registry. */
  private final class Binding {
    private final MeterRegistry registry;
    private final Map<Tags, List<Meter>> meters = new HashMap<>();

    /** A meter holds its source only weakly. */
    private final Map<Tags, Guard.RuleView> rules = new HashMap<>();

    Binding(MeterRegistry registry) {
      this.registry = registry;
    }

    synchronized void update() {
      Map<Tags, Guard.RuleView> inForce = new HashMap<>();
      for (Subscription service : follower.subscriptions()) {
        for (Guard guard : service.guards()) {
          Tags tags =
              Tags.of("service", guard.name, "side", guard.place.name().toLowerCase(Locale.ROOT));
          guard.views().forEach(view -> inForce.put(tags.and("rule", view.id), view));
        }
      }
      rules.keySet().stream()
          .filter(key -> !inForce.containsKey(key))
          .forEach(key -> meters.remove(key).forEach(registry::remove));
      rules.keySet().retainAll(inForce.keySet());
      inForce.forEach(
          (tags, rule) -> {
            if (rules.putIfAbsent(tags, rule) == null) {
              meters.put(tags, register(tags, rule));
            }
          });
    }

    private List<Meter> register(Tags tags, Guard.RuleView rule) {
      String calls = rule.isBreaker ? "ssgovern.breaker.calls" : "ssgovern.limit.calls";
      List<Meter> added = new ArrayList<>();
      added.add(
          registry
              .more()
              .counter(calls, tags.and("outcome", "passed"), rule, Guard.RuleView::passed));
      added.add(
          registry
              .more()
              .counter(calls, tags.and("outcome", "refused"), rule, Guard.RuleView::refused));
      if (rule.isBreaker) {
        added.add(
            Gauge.builder("ssgovern.breaker.open", rule, view -> view.openCircuits().size())
                .tags(tags)
                .register(registry));
      }
      return added;
    }
  }
}
