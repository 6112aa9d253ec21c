package io.ssgovern.spring.config;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.Comparator;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.regex.Pattern;
import org.springframework.core.env.PropertySource;

/**
 * The values of the secret items. Those of earlier versions stay, as a bean may still have them.
 */
final class Secrets {
  static final String MASK = "******";

  /** A shorter value, such as a digit, counts only as a word of its own. */
  private static final int INSIDE_CHARS_MIN = 4;

  /** The longest first, so that masking one value leaves no rest of another. */
  private final Set<String> values =
      new ConcurrentSkipListSet<>(
          Comparator.comparing(String::length).reversed().thenComparing(Comparator.naturalOrder()));

  private final Set<String> sources = ConcurrentHashMap.newKeySet();

  void add(Item.Document document) {
    sources.add(document.getName());
    document.getSource().values().forEach(value -> add(String.valueOf(value)));
  }

  void add(String value) {
    if (!value.trim().isEmpty()) {
      values.add(value.trim());
    }
  }

  /** Whether a source is a secret document, or a library's wrapper or renamed copy of one. */
  boolean isSecret(PropertySource<?> source) {
    return source != null && sources.stream().anyMatch(source.getName()::endsWith);
  }

  boolean isIn(String text) {
    return !masked(text).equals(text);
  }

  String masked(String text) {
    String left = text;
    for (String secret : values) {
      left =
          secret.length() >= INSIDE_CHARS_MIN
              ? left.replace(secret, MASK)
              : left.replaceAll("(?<![\\w.])" + Pattern.quote(secret) + "(?![\\w.])", MASK);
    }
    return left;
  }

  /** Returns a stack trace that can be logged. */
  String masked(Throwable failure) {
    StringWriter trace = new StringWriter();
    failure.printStackTrace(new PrintWriter(trace));
    return masked(trace.toString());
  }
}
