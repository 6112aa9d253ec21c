package io.ssgovern.spring;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Follows all services of this process by one long poll.
 *
 * <p>Invariants: a poll names a tag only after every new call obeys it, because that poll is the
 * acknowledgement that ends a drain. A failure leaves the last instances and rules in place.
 */
final class Follower implements AutoCloseable {
  private static final Log LOG = LogFactory.getLog(Follower.class);
  private static final Duration WAIT = Duration.ofSeconds(5);
  private static final Duration POLL_MAX = Duration.ofSeconds(60);
  private static final long FIRST_LIST_S = 5;
  private static final int SERVICES_MAX = 256;
  private static final int NAME_CHARS_MAX = 512;
  private static final int FAULT_CHARS_MAX = 200;

  private record Key(String service, boolean isOwn) {}

  /** One service. Only the polling thread writes it. */
  static final class Followed {
    /** Done once calls stop waiting for the first list, whether or not it has arrived. */
    final CompletableFuture<Void> ready = new CompletableFuture<>();

    private volatile Target target = Target.UNKNOWN;
    private String tag = "";
    private String fault = "";

    Target now() {
      return target.at(System.currentTimeMillis());
    }
  }

  final Target.Caller caller;

  /** The lanes that requests enter at this service. */
  final Followed own;

  /** Whether the last poll has reached no node. */
  volatile boolean isCutOff;

  private final Nodes nodes;
  private final String path;
  private final String id = UUID.randomUUID().toString();
  private final String host = hostName();
  private final Map<Key, Followed> followed = new ConcurrentHashMap<>();
  private final ExecutorService threads = Executors.newCachedThreadPool(daemons("ssgovern-poll"));
  private Future<Json> poll;

  Follower(Nodes nodes, String group, Target.Caller caller) {
    this.nodes = nodes;
    this.caller = caller;
    path = "following/" + Facts.quote(group, "");
    own = caller.name().isEmpty() ? new Followed() : add(new Key(caller.name(), true));
    threads.execute(this::run);
  }

  static ThreadFactory daemons(String name) {
    return work -> {
      Thread thread = new Thread(work, name);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Returns a service, which is followed from its first use on. */
  Followed follow(String service) {
    Key key = new Key(service, false);
    Followed found = followed.get(key);
    return found == null ? add(key) : found;
  }

  private synchronized Followed add(Key key) {
    if (!followed.containsKey(key)) {
      if (followed.size() >= SERVICES_MAX) {
        throw new IllegalStateException("a process can call " + SERVICES_MAX + " services at most");
      } else if (key.service.length() > NAME_CHARS_MAX) {
        // A node would reject every poll that has it, and with it all other services.
        throw new IllegalArgumentException("no service has a name this long");
      }
      followed.put(key, new Followed());
      followed.get(key).ready.completeOnTimeout(null, FIRST_LIST_S, TimeUnit.SECONDS);
      if (poll != null) {
        poll.cancel(true);
      }
      notifyAll();
    }
    return followed.get(key);
  }

  private synchronized Future<Json> nextPoll() throws InterruptedException {
    while (followed.isEmpty()) {
      wait();
    }
    Object body = body(followed.entrySet().stream().map(Follower::asked).toList());
    String url = path + "?wait=" + WAIT.toSeconds() + "s";
    poll = threads.submit(() -> nodes.send("POST", url, body, null, WAIT));
    return poll;
  }

  private static Object asked(Map.Entry<Key, Followed> entry) {
    Key key = entry.getKey();
    Followed each = entry.getValue();
    return Map.of(
        "service", key.service, "own", key.isOwn, "applied", each.tag, "fault", each.fault);
  }

  private Object body(List<Object> services) {
    String name = caller.name().isEmpty() ? "spring" : caller.name();
    return Map.of(
        "id",
        id,
        "name",
        name + " (Spring, " + ProcessHandle.current().pid() + "@" + host + ")",
        "host",
        host,
        "labels",
        caller.labels(),
        "features",
        List.of("lane", "switch", "route", "call"),
        "services",
        services);
  }

  private void run() {
    try {
      for (int failures = 0; !threads.isShutdown(); ) {
        String failure = pollOnce();
        if (failure == null && failures > 0) {
          LOG.info("following services again");
        } else if (failure != null && failures % 60 == 0 && !threads.isShutdown()) {
          LOG.warn("cannot follow services, and keeping their last instances: " + failure);
        }
        failures = failure == null ? 0 : failures + 1;
        Thread.sleep(ThreadLocalRandom.current().nextLong(1 + Math.min(2000, 200L * failures)));
      }
    } catch (InterruptedException closed) {
      Thread.currentThread().interrupt();
    }
  }

  /** Returns why the poll failed, or null. */
  private String pollOnce() throws InterruptedException {
    try {
      Json answer = nextPoll().get(POLL_MAX.toSeconds(), TimeUnit.SECONDS);
      isCutOff = false;
      answer.get("services").list(each -> each).forEach(this::apply);
      return null;
    } catch (CancellationException forAnotherService) {
      return pollOnce();
    } catch (ExecutionException e) {
      isCutOff = !(e.getCause() instanceof Nodes.RejectedException);
      return e.getCause().getMessage();
    } catch (TimeoutException | RuntimeException e) {
      // This loop must outlive any answer, or the process would keep its lists for ever.
      synchronized (this) {
        poll.cancel(true);
      }
      return e.toString();
    }
  }

  private void apply(Json service) {
    Followed each = followed.get(new Key(service.text("service"), service.flag("own")));
    if (service.get("problem").isNull()) {
      each.target = new Target(service, System.currentTimeMillis());
      String fault = String.join("; ", each.target.rules.faults);
      fault = fault.substring(0, Math.min(fault.length(), FAULT_CHARS_MAX));
      if (!fault.isEmpty() && !fault.equals(each.fault)) {
        LOG.error(fault);
      }
      each.fault = fault;
    } else {
      LOG.error("cannot follow " + service.text("service") + ": " + service.text("problem"));
    }
    each.tag = service.text("tag");
    each.ready.complete(null);
  }

  /** Stops following, and reports that to the node, so that no drain waits for this process. */
  @Override
  public void close() {
    threads.shutdownNow();
    try {
      nodes.send("POST", path, body(List.of()), null, Duration.ZERO);
    } catch (IOException e) {
      LOG.debug("the node will forget this process by itself", e);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private static String hostName() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException unresolvable) {
      return System.getenv().getOrDefault("HOSTNAME", "");
    }
  }
}
