package io.ssgovern.spring;

import org.springframework.context.ApplicationEvent;

/**
 * Carries the text of an item that is imported as {@code ssgovern:NAME?as=text}. It is published
 * once before the application is ready, and then for each change. A listener that throws rejects
 * the version, and all listeners then receive the previous one again.
 */
public final class ItemChangedEvent extends ApplicationEvent {
  private static final long serialVersionUID = 1;

  private final String name;
  private final String group;
  private final long version;
  private final String text;

  /** Public, so that an application can test its listeners. */
  public ItemChangedEvent(Object source, String name, String group, long version, String text) {
    super(source);
    this.name = name;
    this.group = group;
    this.version = version;
    this.text = text;
  }

  public String name() {
    return name;
  }

  public String group() {
    return group;
  }

  /** Returns 0 if an optional item does not exist. */
  public long version() {
    return version;
  }

  /** Returns an empty text if an optional item does not exist. */
  public String text() {
    return text;
  }
}
