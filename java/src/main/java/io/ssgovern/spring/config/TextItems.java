package io.ssgovern.spring.config;

import io.ssgovern.spring.ItemChangedEvent;
import java.util.Map;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.core.NestedExceptionUtils;

/** Gives the items that are imported as text to the listeners of {@link ItemChangedEvent}. */
final class TextItems {
  private TextItems() {}

  /**
   * Publishes each such item that differs from that in {@code before}. Throws
   * InvalidConfigurationException if a listener fails.
   */
  static void publish(
      ApplicationContext context, ImportedItems imports, Map<ItemImport, Item> before) {
    imports.used.forEach(
        (wanted, item) -> {
          Item old = before.get(wanted);
          if (wanted.isText && (old == null || !old.tag.equals(item.tag))) {
            publish(context, imports, wanted, item);
          }
        });
  }

  private static void publish(
      ApplicationContext context, ImportedItems imports, ItemImport wanted, Item item) {
    String group = imports.poll.groupOf(wanted);
    try {
      context.publishEvent(
          new ItemChangedEvent(context, wanted.name, group, item.version, item.text()));
    } catch (RuntimeException e) {
      String problem =
          ("a listener of " + wanted + " version " + item.version + " failed with ")
              + NestedExceptionUtils.getMostSpecificCause(e).getClass().getSimpleName();
      // A parser's message quotes any part of the text, which no mask would find.
      if (!item.isSecret) {
        LogFactory.getLog(TextItems.class).error(problem + ": " + imports.secrets.masked(e));
      }
      throw new InvalidConfigurationException(problem);
    }
  }
}
