package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.util.ArrayList;
import java.util.Map;
import java.util.TreeMap;

/** Turns the changes of a service's list into the whole list, as {@code pollServices} sends it. */
final class Deltas {
  private Deltas() {}

  /** Returns null if {@code sent} is a delta on another list than {@code last}. */
  static Json whole(Json last, Json sent) {
    Map<String, Json> whole = sent.map(json -> json);
    whole.remove("since");
    whole.remove("removed");
    if (sent.text("since").isEmpty()) {
      return new Json(whole);
    } else if (!sent.text("since").equals(last.text("tag"))) {
      return null;
    }
    Map<String, Json> instances = new TreeMap<>(Deltas::compareCodePoints);
    last.get("instances")
        .list(json -> json)
        .forEach(instance -> instances.put(instance.text("id"), instance));
    sent.get("removed").list(Json::text).forEach(instances::remove);
    sent.get("instances")
        .list(json -> json)
        .forEach(instance -> instances.put(instance.text("id"), instance));
    whole.put("instances", new Json(new ArrayList<>(instances.values())));
    return new Json(whole);
  }

  /** The nodes' order. Java's own differs from it for characters beyond 16 bits. */
  private static int compareCodePoints(String one, String other) {
    for (int at = 0; at < Math.min(one.length(), other.length()); at++) {
      if (one.charAt(at) != other.charAt(at)) {
        return Integer.compare(one.codePointAt(at), other.codePointAt(at));
      }
    }
    return Integer.compare(one.length(), other.length());
  }
}
