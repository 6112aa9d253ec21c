package io.ssgovern.spring.runtime;

import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.KeySources;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.limits.RateLimiter;
import io.ssgovern.spring.rules.Rules;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** A clock and a random number that a test sets. */
public final class FakeRuntime implements CallRuntime {
  public final List<String> log = new CopyOnWriteArrayList<>();
  public final KeySources keys = new KeySources(log::add);
  public volatile double nowS = 1000;
  public volatile double random;

  /** Returns a file of tests/vectors. */
  public static Json vectors(String name) throws IOException {
    byte[] text = Files.readAllBytes(Paths.get("../tests/vectors", name));
    return Json.parse(new String(text, StandardCharsets.UTF_8));
  }

  /** Returns a guard whose shared limits are local, and which sends no HTTP probes. */
  public Guard guard(Guard.Place place, Rules rules) {
    Guard guard = new Guard("orders", place, this, keys, RateLimiter::new, circuit -> {});
    guard.configure(rules);
    return guard;
  }

  @Override
  public double nowS() {
    return nowS;
  }

  @Override
  public double random() {
    return random;
  }

  @Override
  public void warn(String text) {
    log.add(text);
  }

  @Override
  public void info(String text) {
    log.add(text);
  }
}
