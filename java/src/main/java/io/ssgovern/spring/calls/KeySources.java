package io.ssgovern.spring.calls;

import io.ssgovern.spring.rules.Facts;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The values that the application supplies for limits to count by. Mirrors the SDK's {@code
 * calls/limiters/keys.py}.
 *
 * <p>Safe for any thread. Invariants: no header supplies a key; a value is never logged; a failure
 * of the application's function never fails a request.
 */
public final class KeySources {
  private final Map<String, Function<Facts, Object>> functions = new ConcurrentHashMap<>();
  private final Map<String, Set<String>> arguments = new ConcurrentHashMap<>();
  private final Set<String> warnings = ConcurrentHashMap.newKeySet();
  private final Consumer<String> warn;

  public KeySources(Consumer<String> warn) {
    this.warn = warn;
  }

  /** Adds a key that every guard can use. */
  public void addFunction(String name, Function<Facts, Object> function) {
    functions.put(name, function);
  }

  /** Notes the names and positions of a guarded method's arguments. */
  public void addArguments(String guard, Collection<String> names) {
    arguments.computeIfAbsent(guard, any -> ConcurrentHashMap.newKeySet()).addAll(names);
  }

  /** Whether the application ever supplies a key to a guard. */
  boolean supplies(Guard guard, String name) {
    return functions.containsKey(name)
        || guard.place == Guard.Place.BLOCK
            && arguments.getOrDefault(guard.name, Collections.emptySet()).contains(name);
  }

  /** Returns a request with those of the named keys that it has. */
  Facts addTo(Facts facts, Collection<String> names) {
    Map<String, String> keys = new HashMap<>();
    for (String name : names) {
      try {
        keys.put(name, Facts.present(textOf(name, valueOf(name, facts))));
      } catch (RuntimeException e) {
        // The message may quote a credential.
        warnOnce(name, "its bean threw " + e.getClass().getName());
      }
    }
    return facts.withKeys(keys);
  }

  private Object valueOf(String name, Facts facts) {
    Map<String, Object> given = facts.message.arguments();
    return given.containsKey(name)
        ? given.get(name)
        : functions.getOrDefault(name, any -> null).apply(facts);
  }

  private String textOf(String name, Object value) {
    if (value instanceof Enum) {
      return ((Enum<?>) value).name();
    } else if (value instanceof CharSequence
        || value instanceof Number
        || value instanceof Boolean
        || value instanceof Character
        || value instanceof UUID) {
      return value.toString();
    } else if (value != null) {
      // The text of another object may differ in every call, which would evade the limit.
      warnOnce(name, "it is a " + value.getClass().getName() + ", not a text, number or enum");
    }
    return null;
  }

  private void warnOnce(String name, String reason) {
    if (warnings.add(name + reason)) {
      warn.accept("limits count a request as having no key " + name + ": " + reason);
    }
  }
}
