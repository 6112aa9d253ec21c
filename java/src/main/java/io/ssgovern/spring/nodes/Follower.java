package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.guards.HttpProbes;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.records.Kind;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.runtime.RealRuntime;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Follows all services of this process by one long poll.
 *
 * <p>Invariants: a poll names a tag only after every new call obeys it, because that poll is the
 * acknowledgement that ends a drain. A failure leaves the last instances and rules in place. The
 * disk cache never replaces a node's answer.
 */
public final class Follower implements AutoCloseable {
  private static final Log LOG = LogFactory.getLog(Follower.class);
  private static final Duration WAIT = Duration.ofSeconds(5);
  private static final Duration POLL_MAX = Duration.ofSeconds(60);
  private static final long FIRST_LIST_S = 5;
  private static final long SPELLINGS_S = 30;
  private static final int SERVICES_MAX = 256;
  private static final int NAME_CHARS_MAX = 512;
  private static final int FAULT_CHARS_MAX = 200;

  public final Target.Caller caller;

  /** The lanes and limits of the requests that this service receives. */
  public final Followed own;

  /** Whether the last poll has reached no node. */
  public volatile boolean isCutOff;

  public final Features features;
  public final Recorder recorder;
  public final String host = hostName();
  public final String pid = ManagementFactory.getRuntimeMXBean().getName().split("@")[0];
  final HttpProbes probes = new HttpProbes(this::later, RealRuntime.INSTANCE);

  private final Nodes nodes;
  private final DiskCache cache;
  private final Catalog catalog;
  private final String path;
  private final String id = UUID.randomUUID().toString();
  private final Map<String, Followed> followed = new ConcurrentHashMap<>();
  private final ThreadPoolExecutor threads =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          1,
          TimeUnit.MINUTES,
          new SynchronousQueue<>(),
          Daemons.named("ssgovern-poll"),
          new ThreadPoolExecutor.DiscardPolicy());
  private final ScheduledExecutorService timer =
      new ScheduledThreadPoolExecutor(
          1, Daemons.named("ssgovern-timer"), new ThreadPoolExecutor.DiscardPolicy());
  private final List<Consumer<Target>> listeners = new CopyOnWriteArrayList<>();
  private Future<Json> poll;
  private volatile long nextRepollNs = System.nanoTime();
  private boolean hasWarnedOfOldNode;

  /** Starts to poll, at first only for the caller's own service. */
  public Follower(Nodes nodes, SsGovernProperties settings, Target.Caller caller, DiskCache cache) {
    features = new Features(settings, this::restartPoll);
    String version = caller.labels.getOrDefault("version", "");
    recorder = new Recorder(RealRuntime.INSTANCE, RealRuntime::wallUs, caller.name, version);
    this.nodes = nodes;
    this.caller = caller;
    this.cache = cache;
    catalog = new Catalog(nodes, settings.group(), cache);
    path = "following/" + Facts.quote(settings.group(), "");
    own = caller.name.isEmpty() ? new Followed(this, "", true) : add(caller.name, true);
    threads.execute(this::run);
    Runnable search = () -> threads.execute(this::respellCalled);
    timer.scheduleWithFixedDelay(search, SPELLINGS_S, SPELLINGS_S, TimeUnit.SECONDS);
  }

  /** Returns a service, which is followed from its first use on. */
  public Followed follow(String service) {
    Followed found = followed.get(keyOf(service, false));
    return found == null ? add(service, false) : found;
  }

  /**
   * Calls a listener with each service's present target, and again before a change is acknowledged
   * or when {@link #enforcedRules} may have changed. The listener must not block.
   */
  public void listen(Consumer<Target> listener) {
    listeners.add(listener);
    followed.values().forEach(each -> listener.accept(each.target));
  }

  /** Returns the ids of the limits and breakers that this process has begun to apply. */
  public Set<String> enforcedRules() {
    Set<String> ids = new HashSet<>();
    followed.values().forEach(each -> ids.addAll(each.enforcedRules()));
    return ids;
  }

  /** Whether this process has called a service of this name through the balancer or a guard. */
  public boolean hasCalled(String service) {
    return followed.containsKey(keyOf(service, false));
  }

  /** Ends an interval of the recorder with the state of all rules. Returns its samples. */
  public Samples endInterval(long timeMs, double periodS) {
    Samples samples = new Samples();
    Map<Kind, Integer> standing = new HashMap<>();
    followed.values().forEach(each -> each.report(timeMs, samples, standing));
    recorder.endInterval(timeMs, periodS, standing, samples);
    return samples;
  }

  /** Runs a task, which may block, after some seconds. After {@link #close}, it does nothing. */
  public void later(double delayS, Runnable task) {
    if (delayS <= 0) {
      threads.execute(task);
    } else {
      timer.schedule(() -> threads.execute(task), (long) (delayS * 1e9), TimeUnit.NANOSECONDS);
    }
  }

  void onRulesChanged(Followed service) {
    listeners.forEach(each -> each.accept(service.target));
  }

  /** Sends a request of {@code shareLimits}, which only the node of the poll can pass on. */
  Json shareLimits(Map<String, Object> request) throws IOException {
    request.put("id", id);
    try {
      return nodes.sendOnce(path + "/limits", request);
    } catch (IOException e) {
      // The poll may be open at another node, or with an earlier token.
      if (!isCutOff
          && !(e instanceof Nodes.RejectedException)
          && System.nanoTime() - nextRepollNs >= 0) {
        nextRepollNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(1);
        restartPoll();
      }
      throw e;
    }
  }

  /** Returns the names of all services. Does not wait for nodes that are known to be absent. */
  public List<String> names() {
    return isCutOff ? catalog.last() : catalog.fetch();
  }

  /** Returns a value that changes with the available instances of the followed services. */
  public Set<Object> available() {
    Set<Object> found = new HashSet<>();
    for (Followed each : followed.values()) {
      for (Target.Instance one : Target.only(each.target.instances, any -> any.healthy)) {
        found.add(Arrays.asList(each.service, one.id, one.host, one.port, one.labels));
      }
    }
    return found;
  }

  private static String keyOf(String service, boolean isOwn) {
    return (isOwn ? "own " : "called ") + service;
  }

  private synchronized Followed add(String service, boolean isOwn) {
    String key = keyOf(service, isOwn);
    if (!followed.containsKey(key)) {
      if (followed.size() >= SERVICES_MAX) {
        throw new IllegalStateException("a process can call " + SERVICES_MAX + " services at most");
      } else if (service.length() > NAME_CHARS_MAX) {
        // A node would reject every poll that has it, and with it all other services.
        throw new IllegalArgumentException("no service has a name this long");
      }
      Followed added = new Followed(this, service, isOwn);
      timer.schedule(() -> stopWaiting(added), FIRST_LIST_S, TimeUnit.SECONDS);
      followed.put(key, added);
      if (isCutOff) {
        threads.execute(() -> restore(added));
      }
      restartPoll();
    }
    return followed.get(key);
  }

  private synchronized void restartPoll() {
    if (poll != null) {
      // The node ends this poll when the next one arrives.
      poll.cancel(false);
    }
    notifyAll();
  }

  private void stopWaiting(Followed each) {
    restore(each);
    each.ready.complete(null);
  }

  /** Uses the disk cache for a service that no node has sent. */
  private void restore(Followed each) {
    synchronized (each) {
      if (each.ready.isDone() || each.target != Target.UNKNOWN || !each.tag.isEmpty()) {
        return;
      }
      Target cached = cache.read(keyOf(each.service, each.isOwn), Follower::targetOf);
      if (cached == null) {
        return;
      }
      each.set(cached);
    }
    LOG.warn("no node has answered: using the disk cache for " + each.service);
    release(each);
  }

  private static Target targetOf(Json service) {
    return new Target(service, System.currentTimeMillis());
  }

  /** Lets calls proceed; for a name without instances, after looking for another spelling. */
  private void release(Followed each) {
    if (each.isOwn || each.hadInstances) {
      each.ready.complete(null);
    } else if (!each.ready.isDone()) {
      threads.execute(() -> respell(Collections.singletonList(each)));
    }
  }

  /** The name of a block never has instances, and would have every process list all services. */
  private void respellCalled() {
    List<Followed> called = new ArrayList<>(followed.values());
    called.removeIf(Followed::isOnlyBlock);
    respell(called);
  }

  private void respell(List<Followed> services) {
    List<String> names = null;
    for (Followed each : services) {
      Followed known = each.respelled;
      if (each.isOwn || each.hadInstances || known != null && known.hadInstances) {
        continue;
      }
      names = names == null ? names() : names;
      String other =
          names.contains(each.service)
              ? each.service
              : names.stream()
                  .filter(each.service::equalsIgnoreCase)
                  .findFirst()
                  .orElse(each.service.toLowerCase(Locale.ROOT));
      if (other.equals(each.service) || followed.size() >= SERVICES_MAX) {
        each.ready.complete(null);
      } else {
        each.respelled = follow(other);
        each.respelled.ready.thenRun(() -> each.ready.complete(null));
      }
    }
  }

  private synchronized Future<Json> nextPoll() throws InterruptedException {
    while (followed.isEmpty()) {
      wait();
    }
    List<Object> asked = new ArrayList<>();
    for (Followed each : followed.values()) {
      asked.add(
          Json.object(
              "service",
              each.service,
              "own",
              each.isOwn,
              "applied",
              each.tag,
              "fault",
              each.fault));
    }
    String url = path + "?wait=" + WAIT.getSeconds() + "s";
    poll = threads.submit(() -> nodes.send("POST", url, body(asked), null, WAIT));
    return poll;
  }

  private Object body(List<Object> services) {
    String name =
        (caller.name.isEmpty() ? "spring" : caller.name) + " (Spring, " + pid + "@" + host + ")";
    Map<String, Object> body = Json.object("id", id, "name", name, "host", host);
    body.put("labels", caller.labels);
    body.put("features", features.all());
    body.put("services", services);
    return body;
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
        if (isCutOff) {
          followed.values().forEach(this::restore);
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
      Json answer = nextPoll().get(POLL_MAX.getSeconds(), TimeUnit.SECONDS);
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
      return e.toString();
    }
  }

  private void apply(Json service) {
    String key = keyOf(service.text("service"), service.flag("own"));
    Followed each = followed.get(key);
    if (service.get("problem").isNull()) {
      synchronized (each) {
        each.set(targetOf(service));
      }
      cache.write(key, service);
      if (features.isFull && !each.target.rules.isFull && !hasWarnedOfOldNode) {
        hasWarnedOfOldNode = true;
        LOG.error(
            "a node is too old for ssgovern.mode=full, and sends no limits and breakers: upgrade"
                + " it");
      }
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
    release(each);
  }

  /** Stops following, and reports that to the node, so that no drain waits for this process. */
  @Override
  public void close() {
    cache.close();
    timer.shutdownNow();
    threads.shutdownNow();
    followed.values().forEach(each -> each.ready.complete(null));
    try {
      if (!isCutOff) {
        nodes.send("POST", path, body(Collections.emptyList()), null, Duration.ZERO);
      }
    } catch (IOException e) {
      LOG.debug("the node will forget this process by itself", e);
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
