package io.ssgovern.spring.records;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The samples of refusals, retries and load. Mirrors the SDK's {@code rule_samples.py}. */
final class CallSamples {
  /** How long a series that has ended is still reported as 0, so that alarms see it recover. */
  private static final double ZEROS_S = 60;

  private final String service;
  private final Map<List<String>, Double> quietS = new HashMap<>();

  CallSamples(String service) {
    this.service = service;
  }

  /** Adds to the samples of the rules' state. */
  void add(Map<Kind, Histogram> calls, double periodS, Samples samples) {
    calls.forEach(
        (kind, counts) -> {
          boolean isServed = kind.part == Kind.Part.SERVED;
          double rate = counts.calls() / periodS;
          if (kind.statusClass == Kind.REFUSED || kind.isTurnedAway()) {
            String at = isServed ? "callee" : "caller";
            String callee = isServed ? service : kind.peer;
            samples.add("process.calls.refused", rate, "at", at, "service", callee);
          } else if (kind.part == Kind.Part.RETRIED) {
            samples.add("process.calls.retried", rate, "service", kind.peer);
          } else if (isServed) {
            // By Little's law, this is the mean number of calls in flight.
            samples.add("process.calls.in_flight", counts.totalS() / periodS);
          }
        });
    quietS.values().removeIf(seconds -> seconds >= ZEROS_S);
    quietS.replaceAll((key, seconds) -> seconds + periodS);
    samples.values.keySet().forEach(key -> quietS.put(key, 0.0));
    quietS.keySet().forEach(key -> samples.values.putIfAbsent(key, 0.0));
  }
}
