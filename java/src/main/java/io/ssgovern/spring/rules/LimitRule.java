package io.ssgovern.spring.rules;

import io.ssgovern.spring.json.Json;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/** A limit on the rate or on the concurrency of calls. */
public final class LimitRule {
  private static final int KEY_CHARS_MAX = 128;
  private static final String OF_APPLICATION = "key:";

  public final String id;
  public final Predicate<Facts> match;

  /** One of callee, caller and gateway. */
  public final String at;

  public final List<String> by;

  /** The application's keys that the rule matches on or counts by. */
  public final Set<String> keyNames = new TreeSet<>();

  /** The calls in {@link #perS}, which is 0 unless this limits a rate. */
  public final double calls;

  public final double perS;
  public final double burst;
  public final double waitS;

  /** The bounds of the concurrency, which are equal unless it is adaptive. */
  public final double least;

  public final double most;

  /** The latency that an adaptive limit keeps; infinite for other limits. */
  public final double medianS;

  public final boolean isShared;

  /** What a shared limit does without a node: last-share, open or closed. */
  public final String alone;

  public final Answer answer;

  private final List<Function<Facts, String>> keys;

  /** Reads a limit from the answer of {@code pollServices}. */
  public LimitRule(Json rule) {
    id = rule.text("id");
    match = Matching.match(rule.get("match"));
    at = rule.text("at");
    by = rule.get("by").list(Json::text);
    keys = by.stream().map(Facts::reader).collect(Collectors.toList());
    addKeyNames(by);
    addKeyNames(rule.get("match"));
    calls = rule.get("rate").number("calls", 0);
    perS = rule.get("rate").number("per_s", 0);
    burst = rule.get("rate").number("burst", 0);
    waitS = rule.number("wait_s");
    least = rule.get("adaptive").number("least", rule.number("concurrency", 0));
    most = rule.get("adaptive").number("most", least);
    medianS = rule.get("adaptive").number("median_s", Double.POSITIVE_INFINITY);
    isShared = rule.flag("shared");
    alone = rule.text("alone");
    answer = Answer.read(rule.get("answer"));
  }

  private void addKeyNames(Json match) {
    addKeyNames(match.get("values").map(patterns -> patterns).keySet());
    for (String nested : new String[] {"any", "none"}) {
      match.get(nested).list(inner -> inner).forEach(this::addKeyNames);
    }
  }

  private void addKeyNames(Collection<String> read) {
    read.stream()
        .filter(key -> key.startsWith(OF_APPLICATION))
        .forEach(key -> keyNames.add(key.substring(OF_APPLICATION.length())));
  }

  public boolean isRate() {
    return perS > 0;
  }

  public boolean isAdaptive() {
    return !Double.isInfinite(medianS);
  }

  /** Returns a request's counter. Requests without a value share one, so none evades the limit. */
  public String keyOf(Facts facts) {
    String key = "";
    for (int index = 0; index < keys.size(); index++) {
      String value = keys.get(index).apply(facts);
      value = value == null ? "" : value;
      key = index == 0 ? value : key + '\0' + value;
    }
    boolean isLong =
        key.length() > KEY_CHARS_MAX && key.codePointCount(0, key.length()) > KEY_CHARS_MAX;
    return isLong ? Blake2b.hex(key, new byte[0]) : key;
  }
}
