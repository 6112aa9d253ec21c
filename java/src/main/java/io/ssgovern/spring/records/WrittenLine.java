package io.ssgovern.spring.records;

import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/**
 * What the application's appenders write for one event, after their filters and masking. Mirrors
 * the SDK's {@code telemetry/written.py}.
 */
public final class WrittenLine {
  static final String WITHHELD = "(no text: only an appender that ss-govern cannot read has it)";

  /** A shorter value may appear by chance, as in the time, so it must follow its name. */
  private static final int DISTINCT_CHARS = 8;

  private static final String SEPARATOR = "[\"']? ?[=:] ?[\"']?";

  private final List<String> texts = new ArrayList<>();
  private boolean isAccepted;

  /** Notes the text of an appender. */
  public void add(String text) {
    if (!text.trim().isEmpty()) {
      texts.add(text);
      isAccepted = true;
    }
  }

  /** Notes an appender that accepts the event, and that may mask it in code of its own. */
  public void addUnreadable() {
    isAccepted = true;
  }

  boolean isAccepted() {
    return isAccepted;
  }

  boolean shows(String value) {
    return !texts.isEmpty() && without(value) == null;
  }

  boolean showsField(String name, String value) {
    if (!shows(value) || value.length() >= DISTINCT_CHARS) {
      return shows(value);
    }
    Pattern named = Pattern.compile(Pattern.quote(name) + SEPARATOR + Pattern.quote(value));
    return texts.stream().allMatch(text -> named.matcher(text).find());
  }

  /** Returns the parts' first if all appenders show all; else the text of one that hides a part. */
  String body(List<String> parts) {
    for (String part : parts) {
      String masked = without(part);
      if (masked != null) {
        return masked.trim();
      }
    }
    return texts.isEmpty() ? WITHHELD : parts.get(0);
  }

  private String without(String value) {
    for (String text : texts) {
      if (!text.contains(value) && !text.contains(escaped(value))) {
        return text;
      }
    }
    return null;
  }

  private static String escaped(String value) {
    return value
        .replace("\\", "\\\\")
        .replace("\"", "\\\"")
        .replace("\n", "\\n")
        .replace("\r", "\\r")
        .replace("\t", "\\t");
  }
}
