package io.ssgovern.spring.config;

import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.boot.context.config.ConfigDataResource;

/** One item that the application imports. */
public final class ItemImport extends ConfigDataResource {
  static final String PREFIX = "ssgovern:";

  private static final Pattern LOCATION =
      Pattern.compile("([^?;]+)(?:[?](?:(?:group=([^&;]+)|(as=text))(?:&|$)){1,2})?");
  private static final Pattern EXTENSION = Pattern.compile("(.*?[^/])((?:[.][^./]*)?)");

  final String name;

  /** Empty for the application's own group. */
  final String group;

  /** Whether the location has {@code optional:}. */
  final boolean mayBeSkipped;

  /** Whether the item must exist, which one for a profile never must. */
  final boolean isRequired;

  /** Whether listeners get the item as it is, instead of the environment getting its properties. */
  final boolean isText;

  private ItemImport(
      String name, String group, boolean mayBeSkipped, boolean isRequired, boolean isText) {
    this.isText = isText;
    this.name = name;
    this.group = group;
    this.mayBeSkipped = mayBeSkipped;
    this.isRequired = isRequired;
  }

  /** Reads a location without its prefixes. Throws IllegalArgumentException. */
  static ItemImport parse(String location, boolean isOptional) {
    Matcher parts = LOCATION.matcher(location.trim());
    if (!parts.matches() || parts.group(1).endsWith("/")) {
      throw new IllegalArgumentException(
          "spring.config.import: write "
              + (PREFIX + location)
              + " as ssgovern:ITEM, ssgovern:ITEM?group=GROUP or ssgovern:ITEM?as=text, with commas"
              + " between several");
    }
    String group = parts.group(2) == null ? "" : parts.group(2);
    return new ItemImport(parts.group(1), group, isOptional, !isOptional, parts.group(3) != null);
  }

  /** Returns {@code cart-prod.yaml} for {@code cart.yaml}, as Spring does for files. */
  ItemImport forProfile(String profile) {
    Matcher parts = EXTENSION.matcher(name);
    String variant = parts.matches() ? parts.group(1) + "-" + profile + parts.group(2) : name;
    return new ItemImport(variant, group, mayBeSkipped, false, false);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof ItemImport && toString().equals(other.toString());
  }

  @Override
  public int hashCode() {
    return toString().hashCode();
  }

  @Override
  public String toString() {
    String query = (group.isEmpty() ? "" : "&group=" + group) + (isText ? "&as=text" : "");
    return PREFIX + name + query.replaceFirst("&", "?");
  }
}
