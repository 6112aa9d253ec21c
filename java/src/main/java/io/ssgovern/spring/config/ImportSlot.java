package io.ssgovern.spring.config;

import java.util.AbstractMap;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.springframework.core.env.PropertySource;

/**
 * The content of an empty source that keeps an import's place in Spring's order. The documents of
 * its item go before that source.
 *
 * <p>A library that wraps every source, as Jasypt does to decrypt values, has wrapped this one too.
 * It would wrap a new document only after the beans have read it. So {@link #decode} shows the
 * document to the slot's wrapper, and keeps the values that the wrapper returns.
 */
final class ImportSlot extends AbstractMap<String, Object> {
  /** The properties that this thread is decoding. */
  private static final ThreadLocal<Map<String, Object>> SHOWN = new ThreadLocal<>();

  final ItemImport item;

  ImportSlot(ItemImport item) {
    this.item = item;
  }

  /**
   * Replaces a document's values by those of a slot's source. Returns the keys at which it fails.
   */
  static Set<String> decode(Item.Document document, PropertySource<?> slot) {
    Set<String> failed = new TreeSet<>();
    SHOWN.set(new HashMap<>(document.getSource()));
    try {
      for (Map.Entry<String, Object> entry : document.getSource().entrySet()) {
        try {
          Object decoded = slot.getProperty(entry.getKey());
          entry.setValue(decoded == null ? entry.getValue() : decoded);
        } catch (RuntimeException mayQuoteTheValue) {
          failed.add(entry.getKey());
        }
      }
    } finally {
      SHOWN.remove();
    }
    return failed;
  }

  @Override
  public Object get(Object key) {
    Map<String, Object> shown = SHOWN.get();
    return shown == null ? null : shown.get(key);
  }

  @Override
  public Set<Map.Entry<String, Object>> entrySet() {
    return Collections.emptySet();
  }
}
