package io.ssgovern.spring.limits;

import java.util.LinkedHashMap;
import java.util.Map;

/** A map that forgets its least recently used key when it is full. Not safe for threads. */
final class Recent<V> extends LinkedHashMap<String, V> {
  static final int KEYS_MAX = 10_000;

  private static final long serialVersionUID = 1;

  Recent() {
    super(16, 0.75f, true);
  }

  @Override
  protected boolean removeEldestEntry(Map.Entry<String, V> eldest) {
    return size() > KEYS_MAX;
  }
}
