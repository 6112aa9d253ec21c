package io.ssgovern.spring.reporting;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.rules.Facts;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.commons.logging.LogFactory;

/**
 * Asks the nodes for the collectors and for this service's report settings. It asks again when the
 * poll shows a change, or every 30 s at a node that cannot show that.
 *
 * <p>Invariant: the token goes only to collectors that a node has admitted. While no node answers,
 * the last answer stays.
 */
final class Collectors {
  static final int CONNECT_MS = 2_000;

  private static final double PAUSE_S_MIN = 2;
  private static final double PAUSE_S_MAX = 30;

  /** All processes learn of a change together, so their requests are spread over this time. */
  private static final double SPREAD_S = 10;

  /** One collector. */
  static final class Collector {
    final String id;
    final URI url;
    final boolean isAvailable;

    Collector(String id, URI url, boolean isAvailable) {
      this.id = id;
      this.url = url;
      this.isAvailable = isAvailable;
    }
  }

  /** In this process's own order, so that processes spread evenly and keep their collector. */
  volatile List<Collector> all = Collections.emptyList();

  volatile Map<String, String> settings = Collections.emptyMap();

  /** Why the last question had no answer, or an empty text. */
  volatile String problem = "";

  /** Set when a collector has failed, so that the nodes are asked sooner. */
  volatile boolean isDoubted;

  final CountDownLatch asked = new CountDownLatch(1);

  private final Nodes nodes;
  private final Follower follower;
  private final String salt = UUID.randomUUID().toString();
  private String fault = "";
  private String tag = "";
  private boolean isSettled;
  private double leftS;
  private double pauseS = PAUSE_S_MIN;

  Collectors(Nodes nodes, Follower follower) {
    this.nodes = nodes;
    this.follower = follower;
    follower.later(0, this::follow);
  }

  private void follow() {
    if (isSettled && follower.isReportingCurrent(tag)) {
      leftS = PAUSE_S_MIN + ThreadLocalRandom.current().nextDouble(SPREAD_S);
    }
    if (leftS <= 0 || isDoubted) {
      isDoubted = false;
      ask();
      asked.countDown();
      boolean isFound = all.stream().anyMatch(collector -> collector.isAvailable);
      pauseS = isFound ? PAUSE_S_MIN : Math.min(1.5 * pauseS, PAUSE_S_MAX);
      leftS = isFound ? PAUSE_S_MAX : pauseS;
      isSettled = leftS == PAUSE_S_MAX;
    }
    leftS -= PAUSE_S_MIN;
    follower.later(PAUSE_S_MIN, this::follow);
  }

  private void ask() {
    try {
      String path = "reporting/" + Facts.quote(follower.caller.name, "");
      Json answer = nodes.send("GET", path, null, null, Duration.ZERO);
      List<Collector> found = answer.get("collectors").list(json -> read(json, answer.flag("tls")));
      found.sort(Comparator.comparing(collector -> UUID.nameUUIDFromBytes(salted(collector.id))));
      all = found;
      problem = "";
      tag = answer.text("tag");
      String newFault = answer.text("problem");
      if (newFault.isEmpty() || settings.isEmpty()) {
        settings = answer.get("settings").map(Json::text);
      }
      if (!newFault.isEmpty() && !newFault.equals(fault)) {
        LogFactory.getLog(Collectors.class).error(newFault);
      }
      fault = newFault;
    } catch (IOException | RuntimeException e) {
      problem = String.valueOf(e.getMessage());
    }
  }

  private byte[] salted(String id) {
    return (salt + id).getBytes(StandardCharsets.UTF_8);
  }

  private Collector read(Json each, boolean hasTls) {
    URI node = nodes.current();
    String host = each.flag("is_at_node") ? node.getHost() : each.text("host");
    int mapped = (int) each.number("mapped_port");
    // Programs in other containers reach only the collector's own port.
    int port = mapped > 0 && accepts(host, mapped) ? mapped : (int) each.number("port");
    String scheme = hasTls ? "https" : node.getScheme();
    URI url = URI.create(scheme + "://" + Endpoint.address(host, port));
    return new Collector(each.text("id"), url, each.flag("is_available"));
  }

  private static boolean accepts(String host, int port) {
    try (Socket probe = new Socket()) {
      probe.connect(new InetSocketAddress(host, port), CONNECT_MS);
      return true;
    } catch (IOException closed) {
      return false;
    }
  }
}
