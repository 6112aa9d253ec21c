package io.ssgovern.spring.settings;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/**
 * Finds the items that an application still requests from Nacos's configuration client after that
 * client has left. Spring skips an optional import of an unknown kind without a word.
 */
public final class NacosItems {
  static final String CONFIG = "spring.cloud.nacos.config";
  static final String CLIENT = "com.alibaba.cloud.nacos.NacosConfigProperties";

  private static final Pattern IMPORT =
      Pattern.compile("(optional:)?(nacos|ssgovern):([^?]+)(?:[?](?:.*&)?group=([^&]+))?.*");

  private NacosItems() {}

  /** Returns the imports that would load the requested items which nothing loads now. */
  public static List<String> missingImports(Environment environment) {
    Binder binder = Binder.get(environment);
    if (ClassUtils.isPresent(CLIENT, null)
        || !binder.bind(CONFIG + ".enabled", Boolean.class).orElse(true)) {
      return Collections.emptyList();
    }
    String group = Settings.text(environment, CONFIG + ".group");
    Map<String, String> requested = new LinkedHashMap<>();
    for (String name : sharedNames(binder)) {
      requested.put(name, line("optional:", name, "", environment));
    }
    for (String list : new String[] {"shared-configs", "extension-configs", "ext-config"}) {
      for (int index = 0; Settings.isSet(environment, entry(list, index)); index++) {
        String own = Settings.text(environment, entry(list, index) + ".group");
        String name = Settings.text(environment, entry(list, index) + ".data-id");
        name = name.isEmpty() ? Settings.text(environment, entry(list, index)) : name;
        requested.put(name, line("optional:", name, own, environment));
      }
    }
    List<Matcher> imports = imports(environment);
    boolean isConfigured =
        Settings.namesUnder(environment, CONFIG).stream()
            .anyMatch(key -> !key.contains("import-check"));
    if (imports.isEmpty() && isConfigured) {
      String name = impliedName(environment);
      requested.put(name, line("optional:", name, group, environment));
    }
    for (Matcher matcher : imports) {
      if ("nacos".equals(matcher.group(2))) {
        String own = matcher.group(4) == null ? group : matcher.group(4);
        requested.put(matcher.group(3), line(matcher.group(1), matcher.group(3), own, environment));
      }
    }
    imports.stream()
        .filter(matcher -> "ssgovern".equals(matcher.group(2)))
        .forEach(matcher -> requested.remove(matcher.group(3)));
    return new ArrayList<>(requested.values());
  }

  /** Returns a warning if the starter looks for items in another place than Nacos's client did. */
  static List<String> warnings(Environment environment) {
    List<String> warnings = new ArrayList<>();
    String namespace = Settings.text(environment, CONFIG + ".namespace");
    if (!namespace.isEmpty() && !isOwn("namespace", namespace, environment)) {
      warnings.add(
          "ss-govern does not read "
              + (CONFIG + ".namespace: set ssgovern.namespace=" + spelled(namespace))
              + ", which holds both the services and the items");
    }
    String group = Settings.text(environment, CONFIG + ".group");
    if (!group.isEmpty()
        && !isOwn("group", group, environment)
        && imports(environment).stream().anyMatch(matcher -> matcher.group(4) == null)) {
      warnings.add(
          "ss-govern does not read "
              + (CONFIG + ".group: write ?group=" + spelled(group))
              + " after the imports of that group");
    }
    return warnings;
  }

  /** Every file has imports of its own, which no other file overrides. */
  private static List<Matcher> imports(Environment environment) {
    List<Matcher> imports = new ArrayList<>();
    for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
      new Binder(
              Collections.singleton(source), new PropertySourcesPlaceholdersResolver(environment))
              .bind("spring.config.import", Bindable.listOf(String.class))
              .orElse(Collections.emptyList())
              .stream()
              .map(location -> IMPORT.matcher(location.trim()))
              .filter(Matcher::matches)
              .forEach(imports::add);
    }
    return imports;
  }

  /** The oldest form of shared items. */
  private static List<String> sharedNames(Binder binder) {
    return binder
        .bind(CONFIG + ".shared-dataids", Bindable.listOf(String.class))
        .orElse(Collections.emptyList());
  }

  private static String entry(String list, int index) {
    return CONFIG + "." + list + "[" + index + "]";
  }

  private static String impliedName(Environment environment) {
    String name = Settings.text(environment, CONFIG + ".prefix");
    name = name.isEmpty() ? Settings.text(environment, CONFIG + ".name") : name;
    name = name.isEmpty() ? Settings.text(environment, "spring.application.name") : name;
    String extension = Settings.text(environment, CONFIG + ".file-extension");
    return name + "." + (extension.isEmpty() ? "properties" : extension);
  }

  private static String line(String optional, String name, String group, Environment environment) {
    String query = isOwn("group", group, environment) ? "" : "?group=" + spelled(group);
    return (StringUtils.hasText(optional) ? optional : "") + "ssgovern:" + name + query;
  }

  private static boolean isOwn(String setting, String ofNacos, Environment environment) {
    return spelled(ofNacos).equals(spelled(Settings.text(environment, "ssgovern." + setting)));
  }

  private static String spelled(String ofNacos) {
    return ofNacos.matches("|public|DEFAULT_GROUP") ? "default" : ofNacos;
  }
}
