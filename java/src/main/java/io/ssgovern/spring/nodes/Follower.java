package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.KeySources;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.records.Kind;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.runtime.RealRuntime;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * The services that this process follows. {@link ProcessPoll} fetches their changes.
 *
 * <p>Invariants: a poll names a tag only after every new call obeys it, because that poll is the
 * acknowledgement that ends a drain. A failure leaves the last instances and rules in place. The
 * disk cache never replaces a node's answer.
 */
public final class Follower implements AutoCloseable {
  private static final Log LOG = LogFactory.getLog(Follower.class);
  private static final long FIRST_LIST_S = 5;
  private static final long SPELLINGS_S = 30;
  private static final int SERVICES_MAX = 256;
  private static final int NAME_CHARS_MAX = 512;
  private static final int FAULT_CHARS_MAX = 200;

  public final Target.Caller caller;

  /** The lanes and limits of the requests that this service receives. */
  public final Subscription own;

  /** Whether the last poll has reached no node. */
  public volatile boolean isCutOff;

  public final Lease lease;
  public final Features features;
  public final KeySources keys = new KeySources(LOG::warn);
  public final Recorder recorder;
  public final String host = hostName();
  public final String pid = ManagementFactory.getRuntimeMXBean().getName().split("@")[0];
  final HttpProbes probes = new HttpProbes(this::later, RealRuntime.INSTANCE);
  final ProcessPoll poll;

  private final DiskCache cache;
  private final Catalog catalog;
  private final Map<String, Subscription> followed = new ConcurrentHashMap<>();
  private final ThreadPoolExecutor threads = Daemons.pool("ssgovern-task");
  private final ScheduledExecutorService timer = Daemons.timer("ssgovern-timer");
  private final List<Consumer<Target>> listeners = new CopyOnWriteArrayList<>();
  private volatile String obstacle = "no node has answered its poll yet";

  /** Null if the application imports none. */
  private final PolledItems items;

  /** Starts to poll, at first only for the caller's own service. {@code items} may be null. */
  public Follower(
      Nodes nodes,
      SsGovernProperties settings,
      Target.Caller caller,
      DiskCache cache,
      PolledItems items) {
    poll = new ProcessPoll(this, nodes, settings, items);
    lease = poll.lease;
    features = new Features(poll::restart);
    this.items = items;
    String version = caller.labels.getOrDefault("version", "");
    recorder = new Recorder(RealRuntime.INSTANCE, RealRuntime::wallUs, caller.name, version);
    this.caller = caller;
    this.cache = cache;
    catalog = new Catalog(nodes, settings.group(), cache);
    own = caller.name.isEmpty() ? new Subscription(this, "", true) : add(caller.name, true);
    poll.start();
    Runnable search = () -> threads.execute(this::respellCalled);
    timer.scheduleWithFixedDelay(search, SPELLINGS_S, SPELLINGS_S, TimeUnit.SECONDS);
  }

  /** Returns a service, which is followed from its first use on. */
  public Subscription follow(String service) {
    Subscription found = followed.get(keyOf(service, false));
    return found == null ? add(service, false) : found;
  }

  /**
   * Calls a listener with each service's present target, and again before a change is acknowledged
   * or when {@link #enforcedRules} may have changed. The listener must not block.
   */
  public void listen(Consumer<Target> listener) {
    listeners.add(listener);
    followed.values().forEach(subscription -> listener.accept(subscription.target));
  }

  /** Returns the ids of the limits and breakers that this process has begun to apply. */
  public Set<String> enforcedRules() {
    Set<String> ids = new HashSet<>();
    followed.values().forEach(subscription -> ids.addAll(subscription.enforcedRules()));
    return ids;
  }

  /** Returns this process's own service, and those that it has called. */
  public Collection<Subscription> subscriptions() {
    return Collections.unmodifiableCollection(followed.values());
  }

  /** Whether this process has called a service of this name through the balancer or a guard. */
  public boolean hasCalled(String service) {
    return followed.containsKey(keyOf(service, false));
  }

  /** Ends an interval of the recorder with the state of all rules. Returns its samples. */
  public Samples endInterval(long timeMs, double periodS) {
    Samples samples = new Samples();
    Map<Kind, Integer> standing = new HashMap<>();
    followed.values().forEach(subscription -> subscription.report(timeMs, samples, standing));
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

  void onRulesChanged(Subscription service) {
    listeners.forEach(listener -> listener.accept(service.target));
  }

  /**
   * Returns why this process should not register yet, as it could not call other services. Empty
   * from the first answer to a poll on, or once the disk cache is used.
   */
  public String obstacle() {
    return obstacle;
  }

  /** Names the optional items that the application runs without, although they may exist. */
  public List<String> unknownItems() {
    return items == null ? Collections.emptyList() : items.unknown();
  }

  /** Whether beans keep their local defaults, because an optional item arrived after the start. */
  public boolean needsRestart() {
    return items != null && items.needsRestart();
  }

  /** Returns whether the last poll has shown that an answer of {@code getReporting} still holds. */
  public boolean isReportingCurrent(String tag) {
    return !tag.isEmpty() && tag.equals(poll.reporting);
  }

  /** Returns the names of all services. Does not wait for nodes that are known to be absent. */
  public List<String> names() {
    return isCutOff ? catalog.last() : catalog.fetch();
  }

  /** Returns a value that changes with the available instances of the followed services. */
  public Set<Object> available() {
    Set<Object> found = new HashSet<>();
    for (Subscription subscription : followed.values()) {
      for (Target.Instance instance :
          Target.only(subscription.target.instances, any -> any.healthy)) {
        found.add(
            Arrays.asList(
                subscription.service, instance.id, instance.host, instance.port, instance.labels));
      }
    }
    return found;
  }

  private static String keyOf(String service, boolean isOwn) {
    return (isOwn ? "own " : "called ") + service;
  }

  private synchronized Subscription add(String service, boolean isOwn) {
    String key = keyOf(service, isOwn);
    if (!followed.containsKey(key)) {
      if (followed.size() >= SERVICES_MAX) {
        throw new IllegalStateException("a process can call " + SERVICES_MAX + " services at most");
      } else if (service.length() > NAME_CHARS_MAX) {
        // A node would reject every poll that has it, and with it all other services.
        throw new IllegalArgumentException("no service has a name this long");
      }
      Subscription added = new Subscription(this, service, isOwn);
      timer.schedule(() -> stopWaiting(added), FIRST_LIST_S, TimeUnit.SECONDS);
      followed.put(key, added);
      if (isCutOff) {
        threads.execute(() -> restore(added));
      }
      poll.restart();
    }
    return followed.get(key);
  }

  private void stopWaiting(Subscription each) {
    try {
      restore(each);
    } finally {
      each.ready.complete(null);
    }
  }

  /** Uses the disk cache for a service that no node has sent. */
  private void restore(Subscription each) {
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
  private void release(Subscription each) {
    if (each.isOwn) {
      // The registration waits for this service, and then looks for an obstacle.
      setObstacle("");
    }
    if (each.isOwn || each.hadInstances || each.isOnlyBlock()) {
      each.ready.complete(null);
    } else if (!each.ready.isDone()) {
      threads.execute(() -> respell(Collections.singletonList(each)));
    }
  }

  /** The name of a block never has instances, and would have every process list all services. */
  private void respellCalled() {
    List<Subscription> called = new ArrayList<>(followed.values());
    called.removeIf(Subscription::isOnlyBlock);
    respell(called);
  }

  private void respell(List<Subscription> services) {
    List<String> names = null;
    for (Subscription subscription : services) {
      Subscription known = subscription.respelled;
      if (subscription.isOwn || subscription.hadInstances || known != null && known.hadInstances) {
        continue;
      }
      names = names == null ? names() : names;
      String other =
          names.contains(subscription.service)
              ? subscription.service
              : names.stream()
                  .filter(subscription.service::equalsIgnoreCase)
                  .findFirst()
                  .orElse(subscription.service.toLowerCase(Locale.ROOT));
      if (other.equals(subscription.service) || followed.size() >= SERVICES_MAX) {
        subscription.ready.complete(null);
      } else {
        subscription.respelled = follow(other);
        subscription.respelled.ready.thenRun(() -> subscription.ready.complete(null));
      }
    }
  }

  /** Returns the body of {@code pollServices} without its id, or null if nothing is followed. */
  Map<String, Object> state() {
    if (followed.isEmpty()) {
      return null;
    }
    List<Object> asked = new ArrayList<>();
    for (Subscription subscription : followed.values()) {
      asked.add(
          Json.object(
              "service",
              subscription.service,
              "own",
              subscription.isOwn,
              "applied",
              subscription.tag,
              "fault",
              subscription.fault));
    }
    Map<String, Object> body = Json.object("name", name(), "host", host);
    body.put("labels", caller.labels);
    body.put("features", features.all());
    body.put("services", asked);
    return body;
  }

  /** Names this process to operators. */
  String name() {
    return (caller.name.isEmpty() ? "spring" : caller.name) + " (Spring, " + pid + "@" + host + ")";
  }

  void onAnswer(Json answer) {
    isCutOff = false;
    answer.get("services").list(json -> json).forEach(this::apply);
    setObstacle("");
  }

  void onFailure(Exception failure) {
    if (failure instanceof Nodes.RejectedException) {
      isCutOff = false;
      // The registration shows whether the token or a setting is wrong, and then fails the start.
      setObstacle(((Nodes.RejectedException) failure).status == 429 ? failure.getMessage() : "");
    } else if (failure instanceof IOException) {
      isCutOff = true;
      setObstacle(
          failure instanceof Nodes.OverloadedException
              ? "the nodes refuse its polls ("
                  + failure.getMessage()
                  + "); add a node, or raise the nodes' limits.polling_programs_max"
              : "no node answers its polls (" + failure.getMessage() + ")");
      followed.values().forEach(this::restore);
    }
  }

  private synchronized void setObstacle(String reason) {
    obstacle = obstacle.isEmpty() ? "" : reason;
  }

  private void apply(Json sent) {
    String key = keyOf(sent.text("service"), sent.flag("own"));
    Subscription each = followed.get(key);
    Json service = Deltas.whole(each.listed, sent);
    if (service == null) {
      LOG.warn("asking for the whole list of " + each.service + ", as its changes do not fit");
      each.tag = "";
      return;
    } else if (service.get("problem").isNull()) {
      synchronized (each) {
        each.set(targetOf(service));
      }
      each.listed = service;
      cache.write(key, service);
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
    poll.stop();
    timer.shutdownNow();
    threads.shutdownNow();
    followed.values().forEach(subscription -> subscription.ready.complete(null));
    if (!isCutOff) {
      poll.leave();
    }
    poll.closeStream();
  }

  private static String hostName() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException unresolvable) {
      return System.getenv().getOrDefault("HOSTNAME", "");
    }
  }
}
