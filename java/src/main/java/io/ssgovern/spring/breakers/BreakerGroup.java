package io.ssgovern.spring.breakers;

import io.ssgovern.spring.rules.BreakerRule;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The circuits of one rule: one for each instance, one for each method, or one for the service. */
public final class BreakerGroup {
  private static final int METHODS_MAX = 1000;

  private final BiConsumer<Circuit, String> listener;
  private final Map<String, Circuit> circuits = new ConcurrentHashMap<>();
  private volatile BreakerRule rule;

  /** The circuits that are not closed, oldest first. The map is replaced at every change. */
  private volatile Map<String, Circuit> opened = Collections.emptyMap();

  /** The number of available instances, or -1 unless each circuit stands for an instance. */
  private int population = -1;

  /** The available instances that are in no lane. */
  private Set<String> baseline = Collections.emptySet();

  /** The listener receives each circuit that opens or closes, with the reason, under the lock. */
  public BreakerGroup(BreakerRule rule, BiConsumer<Circuit, String> listener) {
    this.rule = rule;
    this.listener = listener;
  }

  public BreakerRule rule() {
    return rule;
  }

  public Map<String, Circuit> opened() {
    return opened;
  }

  /** Applies new settings. The circuits keep their counts and their state. */
  public synchronized void configure(BreakerRule next) {
    rule = next;
    circuits.values().forEach(circuit -> circuit.configure(next));
  }

  /** Returns the circuit of a key, which starts closed. */
  public Circuit circuit(String key) {
    Circuit known = circuits.get(key);
    return known == null ? add(key) : known;
  }

  /**
   * Keeps only the circuits of these instances, and closes those above {@code never-more-than}.
   *
   * <p>That share also holds among the instances in no lane. Otherwise a lane's members would count
   * as spare capacity, and receive the calls of ordinary users.
   */
  public synchronized void keepOnly(Set<String> available, Set<String> inNoLane, double nowS) {
    population = available.size();
    baseline = inNoLane.stream().filter(available::contains).collect(Collectors.toSet());
    circuits.keySet().retainAll(available);
    changeOpened(all -> all.keySet().retainAll(available));
    Consumer<Circuit> close = circuit -> circuit.close(nowS, "too few other instances are left");
    openedInBaseline().skip(openedMax(baseline.size())).forEach(close);
    opened.values().stream().skip(openedMax(population)).forEach(close);
  }

  boolean mayOpen(String key) {
    if (population < 0) {
      return true;
    }
    return opened.size() < openedMax(population)
        && (!baseline.contains(key) || openedInBaseline().count() < openedMax(baseline.size()));
  }

  void onTransition(Circuit circuit, String reason) {
    // A late outcome may change a circuit that has been dropped.
    if (circuits.get(circuit.key) == circuit) {
      boolean isOpen = circuit.permit() == Circuit.NO_PERMIT;
      changeOpened(all -> all.compute(circuit.key, (key, old) -> isOpen ? circuit : null));
      listener.accept(circuit, reason);
    }
  }

  private synchronized Circuit add(String key) {
    if ("method".equals(rule.level) && circuits.size() >= METHODS_MAX) {
      // Keeping only the latest open ones, and at most half, makes this clean-up rare.
      List<String> keys = new ArrayList<>(opened.keySet());
      Set<String> kept =
          new HashSet<>(keys.subList(Math.max(0, keys.size() - METHODS_MAX / 2), keys.size()));
      circuits.keySet().retainAll(kept);
      changeOpened(all -> all.keySet().retainAll(kept));
    }
    return circuits.computeIfAbsent(key, any -> new Circuit(this, key));
  }

  private void changeOpened(Consumer<Map<String, Circuit>> change) {
    Map<String, Circuit> changed = new LinkedHashMap<>(opened);
    change.accept(changed);
    opened = changed;
  }

  private Stream<Circuit> openedInBaseline() {
    return opened.values().stream().filter(circuit -> baseline.contains(circuit.key));
  }

  private int openedMax(int instances) {
    return (int) (instances * rule.neverMoreThan + 1e-9);
  }
}
