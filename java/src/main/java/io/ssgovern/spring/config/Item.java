package io.ssgovern.spring.config;

import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.boot.cloud.CloudPlatform;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.env.PropertiesPropertySourceLoader;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.Profiles;
import org.springframework.core.env.PropertySource;
import org.springframework.core.io.ByteArrayResource;

/** One version of an item as a node has sent it, and its documents as Spring reads them. */
final class Item {
  /** An item about which no node has been asked yet. */
  static final Item UNKNOWN = new Item(Json.parse("{}"));

  private static final String ACTIVATE = "spring.config.activate.";
  private static final String YAML_LOADER = "org.springframework.boot.env.OriginTrackedYamlLoader";
  private static final Pattern ESCAPE = Pattern.compile("(\\\\\\\\)|\\\\(/)");
  private static final Pattern LINE = Pattern.compile("line \\d+, column \\d+");
  private static final Pattern TOO_LATE =
      Pattern.compile(
          "spring[.](config[.]import|profiles([.](active|include|default|group[.].*))?)(\\[.*)?");

  final String tag;

  /** 0 if the item does not exist. */
  final long version;

  final boolean isSecret;
  private final Json sent;

  Item(Json sent) {
    this.sent = sent;
    tag = sent.text("tag");
    version = (long) sent.number("version", 0);
    isSecret = sent.flag("secret");
  }

  /** Returns the content without a byte order mark. */
  String text() {
    return sent.text("content").replaceFirst("^\\x{feff}", "");
  }

  /** Returns what may be written to a disk. */
  Object forCache() {
    return isSecret ? Json.object("secret", true) : sent;
  }

  /** Returns the active documents, the strongest first. Throws InvalidConfigurationException. */
  List<Document> documents(ItemImport wanted, Environment environment) {
    if (!sent.text("problem").isEmpty()) {
      throw new InvalidConfigurationException(wanted + " cannot be read: " + sent.text("problem"));
    } else if (version == 0 && wanted.isRequired) {
      throw new InvalidConfigurationException(
          wanted + " does not exist: publish it, or write optional: before its import");
    }
    String title = wanted + " version " + version;
    List<Document> active = new ArrayList<>();
    try {
      for (PropertySource<?> source : parsed(wanted, title)) {
        Document document = new Document((EnumerablePropertySource<?>) source, isSecret);
        if (isActive(document, environment)) {
          active.add(0, checked(document));
        }
      }
    } catch (InvalidConfigurationException e) {
      throw e;
    } catch (IOException | RuntimeException e) {
      // The parser's message quotes the content.
      Matcher line = LINE.matcher(String.valueOf(e.getMessage()));
      String where = line.find() ? " at " + line.group() : "";
      throw new InvalidConfigurationException(
          "Spring cannot read " + title + ": " + e.getClass().getSimpleName() + where);
    }
    return active;
  }

  private List<PropertySource<?>> parsed(ItemImport wanted, String title) throws IOException {
    if (version == 0 || wanted.isText) {
      return Collections.emptyList();
    }
    String content = text();
    boolean isNamed = wanted.name.matches(".*[.](properties|ya?ml|json)");
    String type = isNamed ? wanted.name.replaceAll(".*[.]", "") : sent.text("type");
    if (type.matches("ya?ml|json")) {
      if (isSecret) {
        // At the level debug, this class logs each document.
        LoggingSystem.get(Item.class.getClassLoader()).setLogLevel(YAML_LOADER, LogLevel.INFO);
      }
      byte[] bytes =
          ("json".equals(type) ? asYaml(content) : content).getBytes(StandardCharsets.UTF_8);
      return new YamlPropertySourceLoader().load(title, new ByteArrayResource(bytes));
    } else if ("properties".equals(type)) {
      // Spring reads such a file as ISO 8859-1.
      StringBuilder ascii = new StringBuilder();
      for (char character : content.toCharArray()) {
        ascii.append(character < 0x80 ? character : String.format("\\u%04x", (int) character));
      }
      byte[] bytes = ascii.toString().getBytes(StandardCharsets.US_ASCII);
      return new PropertiesPropertySourceLoader().load(title, new ByteArrayResource(bytes));
    }
    throw new InvalidConfigurationException(
        title + " has the type " + type + ": publish it as yaml, properties or json");
  }

  /** SnakeYAML rejects two things that JSON allows: tabs between tokens, and an escaped slash. */
  private static String asYaml(String json) {
    return ESCAPE.matcher(json.replace('\t', ' ')).replaceAll("$1$2");
  }

  private static boolean isActive(Document document, Environment environment) {
    Binder binder =
        new Binder(
            ConfigurationPropertySources.from(document),
            new PropertySourcesPlaceholdersResolver(environment));
    String[] profiles = binder.bind(ACTIVATE + "on-profile", String[].class).orElse(new String[0]);
    CloudPlatform platform =
        binder.bind(ACTIVATE + "on-cloud-platform", CloudPlatform.class).orElse(null);
    CloudPlatform actual = CloudPlatform.getActive(environment);
    return (profiles.length == 0 || environment.acceptsProfiles(Profiles.of(profiles)))
        && (platform == null || platform == (actual == null ? CloudPlatform.NONE : actual));
  }

  /** Spring has chosen profiles and imports, and has decrypted values, before an item arrives. */
  private static Document checked(Document document) {
    for (String key : document.getPropertyNames()) {
      if (TOO_LATE.matcher(key).matches()) {
        throw new InvalidConfigurationException(
            document + " sets " + key + ", which works only in the application's own files");
      } else if (String.valueOf(document.getProperty(key)).startsWith("{cipher}")) {
        throw new InvalidConfigurationException(
            document + " has {cipher} in " + key + ": publish the plain value in a secret item");
      }
    }
    return document;
  }

  /** One document of an item. */
  static final class Document extends MapPropertySource {
    final boolean isSecret;

    Document(EnumerablePropertySource<?> parsed, boolean isSecret) {
      super(parsed.getName(), new LinkedHashMap<>());
      this.isSecret = isSecret;
      for (String key : parsed.getPropertyNames()) {
        source.put(key, parsed.getProperty(key));
      }
    }

    /** With debug logging, Spring's own method would list the values. */
    @Override
    public String toString() {
      return getName();
    }
  }
}
