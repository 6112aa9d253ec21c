package io.ssgovern.spring.config;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.DiskCache;
import io.ssgovern.spring.nodes.LongPoll;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.nodes.Servers;
import io.ssgovern.spring.nodes.Tls;
import io.ssgovern.spring.nodes.Token;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Settings;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import javax.net.ssl.SSLContext;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.autoconfigure.ssl.PropertiesSslBundle;
import org.springframework.boot.autoconfigure.ssl.SslProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Builds and reads the items' requests, and keeps the items on the disk. Needs no bean. */
final class ItemPoll {
  private static final int REPORT_CHARS_MAX = 200;
  private static final String CUT = "... (see its log)";

  final Token token;
  final String namespace;
  final String id = UUID.randomUUID().toString();
  final String path;
  final Nodes nodes;
  private final DiskCache cache;
  private final String group;
  private final Map<String, Object> program;
  private String host;

  /** A child context can inherit the imports, and two polls must not share an id. */
  private boolean hasJoined;

  ItemPoll(Environment environment) {
    Binder binder = Binder.get(environment);
    SsGovernProperties settings = binder.bindOrCreate("ssgovern", SsGovernProperties.class);
    final Servers servers = new Servers(settings, environment);
    token = Token.of(settings, environment);
    namespace = settings.namespace();
    group = settings.group();
    path = "following/" + Facts.quote(group, "") + "/items";
    boolean hasBundle =
        Facts.present(settings.sslBundle()) != null
            && ClassUtils.isPresent("org.springframework.boot.ssl.SslBundles", null);
    SSLContext tls =
        hasBundle ? Bundles.of(settings.sslBundle(), binder) : Tls.of(settings, servers, null);
    nodes = new Nodes(servers, namespace, token, tls);
    String service = Settings.or(settings.service(), environment, "spring.application.name");
    String process = ManagementFactory.getRuntimeMXBean().getName();
    Map<String, String> labels = new TreeMap<>(Settings.labelsOf(settings, environment));
    program = Json.object("labels", labels);
    program.put("aliases", Arrays.asList(service, process.replaceFirst(".*@", "")));
    program.put("name", (service.isEmpty() ? "spring" : service) + " (Spring, " + process + ")");
    host = Facts.present(settings.host() == null ? chosenHost(environment) : settings.host());
    String home = DiskCache.defaultRoot(environment);
    // Not the labels: a new version must start during an outage too.
    Object scope = Arrays.asList("config", new TreeSet<>(servers.names), namespace, group, service);
    cache =
        new DiskCache(
            binder.bind("ssgovern.cache-dir", String.class).orElse(home), Json.write(scope));
  }

  /** The address with which the application registers, unless the route to the nodes decides. */
  static String chosenHost(Environment environment) {
    String bound = environment.getProperty("server.address", "").replaceAll("^[0.:]*$", "");
    boolean isChosen =
        Settings.namesUnder(environment, "spring.cloud.inetutils").stream()
            .anyMatch(name -> name.matches("(?i).*(networks|interfaces).*"));
    return bound.isEmpty() && isChosen
        ? environment.getProperty("spring.cloud.client.ip-address", "")
        : bound;
  }

  /** Returns whether the services' poll can carry the items. It then begins at their node. */
  synchronized boolean join(Nodes ofServices, String groupOfServices) {
    if (hasJoined) {
      return false;
    }
    hasJoined = group.equals(groupOfServices) && ofServices.continueFrom(nodes);
    return hasJoined;
  }

  /** Sends one {@code pollItems}. With no items, the application stops being a follower. */
  Map<ItemImport, Item> send(Map<ItemImport, Item> items, Duration wait) throws IOException {
    Map<String, Object> body = state(items, items, Report.APPLYING);
    body.put("id", id);
    return merged(items, nodes.send("POST", LongPoll.withWait(path, wait), body, null, wait));
  }

  /** Stops being a follower, so that no publisher waits for this id. */
  void sendFarewell() {
    try {
      send(Collections.emptyMap(), Duration.ZERO);
    } catch (IOException e) {
      LogFactory.getLog(ItemPoll.class).debug("cannot report to a node: " + e.getMessage());
    }
  }

  /** Returns what the application has, as the body of {@code pollItems} without its id. */
  Map<String, Object> state(
      Map<ItemImport, Item> received, Map<ItemImport, Item> used, Report report)
      throws IOException {
    List<Object> items = new ArrayList<>();
    received.forEach(
        (wanted, item) -> {
          Map<String, Object> asked = Json.object("name", wanted.name, "group", groupOf(wanted));
          asked.putAll(Json.object("received", item.tag, "version", used.get(wanted).version));
          items.add(asked);
        });
    Map<String, Object> body = Json.object("items", items, "host", host());
    body.putAll(program);
    body.put("applying", report == Report.APPLYING);
    body.put("rejection", shortened(report.rejection));
    body.put("warning", shortened(report.warning));
    return body;
  }

  /** Returns {@code received} with the changes in a node's response. */
  Map<ItemImport, Item> merged(Map<ItemImport, Item> received, Json answer) {
    Map<ItemImport, Item> newest = new LinkedHashMap<>(received);
    for (Json sent : answer.get("items").list(json -> json)) {
      for (ItemImport wanted : received.keySet()) {
        if (wanted.name.equals(sent.text("name")) && groupOf(wanted).equals(sent.text("group"))) {
          newest.put(wanted, new Item(sent));
        }
      }
    }
    return newest;
  }

  private synchronized String host() throws IOException {
    host = host == null ? nodes.ownAddress() : host;
    return host;
  }

  String groupOf(ItemImport wanted) {
    return wanted.group.isEmpty() ? group : wanted.group;
  }

  private static String shortened(String text) {
    return text.length() <= REPORT_CHARS_MAX
        ? text
        : text.substring(0, REPORT_CHARS_MAX - CUT.length()) + CUT;
  }

  /** Returns what was stored for the same imports. A secret has only its flag. Null for nothing. */
  Map<String, Item> cached(Map<ItemImport, Item> imports) {
    return cache.read(imports.keySet().toString(), stored -> stored.map(Item::new));
  }

  /** One file has all items, so that a start never mixes the versions of a release with others. */
  void store(Map<ItemImport, Item> used) {
    if (!used.containsValue(Item.UNKNOWN)) {
      Map<String, Object> stored = new LinkedHashMap<>();
      used.forEach((wanted, item) -> stored.put(wanted.toString(), item.forCache()));
      cache.write(used.keySet().toString(), stored);
    }
  }

  /** What has become of the items that were last received. Publishers see it. */
  static final class Report {
    static final Report APPLYING = new Report("", "");
    static final Report APPLIED = new Report("", "");

    final String rejection;
    final String warning;

    Report(String rejection, String warning) {
      this.rejection = rejection;
      this.warning = warning;
    }
  }

  /** A class of its own, because Boot 2 has no SSL bundles. */
  private static final class Bundles {
    static SSLContext of(String name, Binder binder) {
      SslProperties.Bundles all =
          binder.bindOrCreate("spring.ssl", SslProperties.class).getBundle();
      if (all.getPem().containsKey(name)) {
        return PropertiesSslBundle.get(all.getPem().get(name)).createSslContext();
      } else if (all.getJks().containsKey(name)) {
        return PropertiesSslBundle.get(all.getJks().get(name)).createSslContext();
      }
      throw new IllegalArgumentException(
          "ssgovern.ssl-bundle: define "
              + name
              + " under spring.ssl.bundle in the application's own files, because it is needed to"
              + " read the configuration");
    }
  }
}
