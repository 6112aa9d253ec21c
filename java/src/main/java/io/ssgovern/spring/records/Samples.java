package io.ssgovern.spring.records;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The readings of one moment. Labels are names and values, which alternate. */
public final class Samples {
  /** Each key is a sample's name, followed by its labels. */
  final Map<List<String>, Double> values = new LinkedHashMap<>();

  private final Set<String> totals = new HashSet<>();

  /** Adds to a level or a rate. */
  public void add(String name, double value, String... labels) {
    List<String> key = new ArrayList<>(Arrays.asList(labels));
    key.add(0, name);
    if (Double.isFinite(value)) {
      values.merge(key, value, Double::sum);
    }
  }

  /** Adds a running total, which the collector stores as its growth per second. */
  public void addTotal(String name, double value, String... labels) {
    totals.add(name);
    add(name, value, labels);
  }

  /** Returns a reading, or null. */
  public Double get(String... nameAndLabels) {
    return values.get(Arrays.asList(nameAndLabels));
  }

  /** Returns each reading as a {@code ReportedSample} without its time. */
  List<Proto> encoded() {
    List<Proto> found = new ArrayList<>();
    values.forEach(
        (key, value) -> {
          Proto sample = new Proto().text(2, key.get(0));
          for (int index = 1; index < key.size(); index += 2) {
            sample.message(3, new Proto().text(1, key.get(index)).text(2, key.get(index + 1)));
          }
          found.add(sample.real(4, value).flag(5, totals.contains(key.get(0))));
        });
    return found;
  }
}
