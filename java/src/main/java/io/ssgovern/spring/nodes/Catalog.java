package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The names of the services in one group. */
final class Catalog {
  private static final Log LOG = LogFactory.getLog(Catalog.class);
  private static final String CACHED = "names";

  private final Nodes nodes;
  private final String group;
  private final DiskCache cache;
  private volatile List<String> names;

  Catalog(Nodes nodes, String group, DiskCache cache) {
    this.nodes = nodes;
    this.group = group;
    this.cache = cache;
  }

  /** Asks the nodes, and returns the last names if none answers. */
  List<String> fetch() {
    try {
      List<String> found = new ArrayList<>();
      String token = "";
      do {
        String query = "group=" + Facts.quote(group, "") + "&page_token=" + Facts.quote(token, "");
        Json page = nodes.send("GET", "services?" + query, null, null, Duration.ZERO);
        found.addAll(page.get("services").list(service -> service.text("service")));
        token = page.text("next_page_token");
      } while (!token.isEmpty());
      if (!found.equals(names)) {
        names = Collections.unmodifiableList(found);
        cache.write(CACHED, found);
      }
    } catch (IOException e) {
      LOG.warn("cannot list the services, and keeping their last names: " + e.getMessage());
    }
    return last();
  }

  List<String> last() {
    List<String> known = names == null ? cache.read(CACHED, all -> all.list(Json::text)) : names;
    return known == null ? Collections.emptyList() : known;
  }
}
