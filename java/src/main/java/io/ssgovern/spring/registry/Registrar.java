package io.ssgovern.spring.registry;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Lease;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.settings.LegacySettings;
import io.ssgovern.spring.settings.SettingWarnings;
import io.ssgovern.spring.settings.Settings;
import io.ssgovern.spring.settings.StartupException;
import io.ssgovern.spring.tracing.TracingAgent;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.AvailabilityState;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.client.discovery.event.InstancePreRegisteredEvent;
import org.springframework.cloud.client.discovery.event.InstanceRegisteredEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;

/**
 * Registers this process when the application is ready, and drains it before anything stops.
 *
 * <p>The drain is the first listener of ContextClosedEvent, and no lifecycle phase, because
 * Spring's executors reject tasks from that event on.
 *
 * <p>The process's poll renews the lease. This class renews it only when the poll is late or fails.
 */
public final class Registrar implements ApplicationListener<ApplicationEvent>, Ordered {
  private static final Log LOG = LogFactory.getLog(Registrar.class);
  private static final long RETRY_MS = 500;

  /** An overloaded node lets no lease expire, and each retry costs it a connection. */
  private static final long OVERLOADED_RETRY_FACTOR = 6;

  /** Spring Cloud's own switch, which {@code @EnableDiscoveryClient(autoRegister)} sets too. */
  private static final String AUTOMATIC = "spring.cloud.service-registry.auto-registration.enabled";

  public final OwnInstance instance;

  /** The id under which this process registers, or null before it does. */
  public volatile String registeredId;

  private final ApplicationContext context;
  private final SsGovernProperties settings;
  private final Nodes nodes;
  private final Follower follower;
  private final String instances;
  private final Lease lease;
  private final ScheduledExecutorService timer = Daemons.timer("ssgovern-lease");

  /** Held by join and leave. The lock on this is shorter, so that renewals go on in a drain. */
  private final Object changing = new Object();

  private ScheduledFuture<?> next;

  /** Null while no node can hold this instance. */
  private volatile String path;

  private volatile boolean isWanted;
  private volatile boolean wasRegistered;
  private volatile String status = "up";

  /** The ports of other registries whose callers had the instance at its last drain. */
  private volatile List<String> unconfirmedPorts = Collections.emptyList();

  private volatile long drainedNs = System.nanoTime();
  private String sentStatus;
  private boolean hasWarnedOfItems;
  private Class<?> failure;

  /** The kind of the last obstacle that was logged. */
  private String loggedObstacle = "";

  /** Registers nothing until the application is ready. */
  public Registrar(
      ApplicationContext context, SsGovernProperties settings, Nodes nodes, Follower follower) {
    this.context = context;
    this.settings = settings;
    this.nodes = nodes;
    this.follower = follower;
    String service = follower.caller.name;
    instance = new OwnInstance(context, settings, nodes, service);
    String group = Facts.quote(settings.group(), "");
    instances = "services/" + group + "/" + Facts.quote(service, "") + "/instances/";
    lease = follower.lease;
    lease.listen(() -> timer.execute(() -> keep(false)));
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public boolean supportsAsyncExecution() {
    return false;
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    // The events of child contexts, such as Feign's, arrive here too.
    if (event instanceof ApplicationReadyEvent
        && ((ApplicationReadyEvent) event).getApplicationContext() == context) {
      start(context.getEnvironment());
    } else if (event instanceof ContextClosedEvent && event.getSource() == context) {
      stop();
    } else if (event instanceof AvailabilityChangeEvent) {
      follow(((AvailabilityChangeEvent<?>) event).getState());
    }
  }

  /** The timer sends the status, so that the application's thread never waits for a node. */
  private void follow(AvailabilityState state) {
    if (state instanceof ReadinessState) {
      status = state == ReadinessState.ACCEPTING_TRAFFIC ? "up" : "down";
    }
  }

  private void start(Environment environment) {
    LegacySettings.warnings(context).forEach(LOG::warn);
    SettingWarnings.warnings(environment).forEach(LOG::warn);
    if (!settings.register() || !environment.getProperty(AUTOMATIC, Boolean.class, true)) {
      return;
    } else if (instance.servedPort() <= 0) {
      LOG.info("not registering, as no embedded web server runs; for a WAR, set ssgovern.port");
      return;
    }
    join();
  }

  private void stop() {
    long signalledNs = System.nanoTime();
    Shutdown shutdown = new Shutdown(context);
    boolean hadCallers = shutdown.leave();
    synchronized (changing) {
      leave();
      timer.shutdownNow();
    }
    try {
      Thread.sleep(wasRegistered || hadCallers ? pauseMs(signalledNs) : 0);
      shutdown.finishRequests();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Returns how long to keep serving after the drain. */
  long pauseMs(long signalledNs) {
    // A caller may have chosen this instance just before it confirmed.
    long leastMs = settings.drainPause().toMillis();
    Environment environment = context.getEnvironment();
    long neededMs = StopPause.cacheMs(unconfirmedPorts) - millisSince(drainedNs);
    if (neededMs <= leastMs || Settings.isSet(environment, "ssgovern.drain-pause")) {
      return leastMs;
    }
    long allowedMs = StopPause.allowedMs(environment) - millisSince(signalledNs);
    long pauseMs = Math.max(leastMs, Math.min(neededMs, allowedMs));
    String serving =
        "serving "
            + Math.round(pauseMs / 1000.0)
            + " s more for the callers at "
            + unconfirmedPorts;
    if (pauseMs < neededMs) {
      LOG.warn(
          serving
              + ", whose caches need longer, so they may lose calls: allow the process more time"
              + " to stop, and state that time in "
              + StopPause.GRACE_PERIOD);
    } else {
      LOG.info(serving + ", which confirm no drain");
    }
    return pauseMs;
  }

  private static long millisSince(long thenNs) {
    return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - thenNs);
  }

  /** Returns the name of this process in telemetry, or null while its address is unknown. */
  public String instanceName() {
    try {
      return instance.servedPort() > 0
          ? Endpoint.address(instance.findHost(), instance.getPort())
          : follower.host + "#" + follower.pid;
    } catch (IOException whileNoNameResolves) {
      return null;
    }
  }

  /** Whether this process registers, or would without the settings that turn registration off. */
  public boolean isServer() {
    return instance.servedPort() > 0 || !settings.register();
  }

  /** Whether this process wants to be registered, and accepts traffic. */
  public boolean isServing() {
    return isWanted && "up".equals(status);
  }

  boolean isWanted() {
    return isWanted;
  }

  /** Registers, now or when a node answers. Throws IllegalStateException if a node rejects it. */
  void join() {
    if (instance.getServiceId().isEmpty()) {
      throw new StartupException(
          "cannot register without a name: set spring.application.name",
          "Name the service, or set ssgovern.register=false in a process that only makes calls.");
    }
    // The first request must find the lanes that it may enter.
    follower.own.awaitReady();
    instance.describeManagement();
    context.publishEvent(new InstancePreRegisteredEvent(this, instance));
    synchronized (changing) {
      if (timer.isShutdown()) {
        return;
      }
      synchronized (this) {
        isWanted = true;
        lease.setHeld(false);
        keep(true);
      }
    }
    context.publishEvent(new InstanceRegisteredEvent<>(this, instance));
  }

  /** Registers or renews if that is due, and schedules its own next run. */
  private synchronized void keep(boolean isFirst) {
    long pauseMs = RETRY_MS / 2 + ThreadLocalRandom.current().nextLong(RETRY_MS);
    try {
      if (lease.isHeld() && lease.dueInMs() <= 0) {
        renew();
      }
      if (isWanted && !(lease.isHeld() && status.equals(sentStatus)) && mayRegister()) {
        register();
      }
      if (lease.isHeld()) {
        if (failure != null) {
          LOG.info("the nodes hold this instance again");
        }
        pauseMs = Math.min(settings.ttl().toMillis() / 3, lease.dueInMs());
      }
      failure = null;
    } catch (IOException e) {
      boolean isRejected = e instanceof Nodes.RejectedException;
      if (isFirst && isRejected) {
        isWanted = false;
        path = wasRegistered ? path : null;
        throw new StartupException(
            "ss-govern rejects this instance: " + e.getMessage(),
            "Correct the settings under ssgovern. `ss-govern access grant SERVICE` creates a token"
                + " that may register.");
      } else if (e.getClass() != failure && isRejected) {
        LOG.error("ss-govern rejects this instance, so it receives no calls: " + e.getMessage());
      } else if (e.getClass() != failure) {
        LOG.warn("cannot register or renew this instance, and trying on: " + e.getMessage());
      }
      failure = e.getClass();
      if (e instanceof Nodes.OverloadedException) {
        pauseMs *= OVERLOADED_RETRY_FACTOR;
      }
    }
    if (next != null) {
      next.cancel(false);
    }
    if (isWanted || lease.isHeld()) {
      next = timer.schedule(() -> keep(false), pauseMs, TimeUnit.MILLISECONDS);
    }
  }

  /**
   * An instance that cannot follow the services that it calls would fail its requests, and one
   * without its configuration would serve them with the wrong settings.
   */
  private boolean mayRegister() {
    List<String> unknownItems = follower.unknownItems();
    if (!unknownItems.isEmpty()) {
      if (!hasWarnedOfItems) {
        hasWarnedOfItems = true;
        LOG.warn("this instance registers once a node has answered for the items " + unknownItems);
      }
      return false;
    }
    if (follower.needsRestart()) {
      return false;
    }
    String obstacle = follower.obstacle();
    // The details in brackets differ from node to node.
    String kind = obstacle.replaceFirst("(?s) [(].*", "");
    if (!kind.isEmpty() && !kind.equals(loggedObstacle)) {
      loggedObstacle = kind;
      LOG.warn(
          "this instance registers once a node answers its poll, because it has no disk cache of"
              + " services: "
              + obstacle);
    }
    return obstacle.isEmpty();
  }

  private void renew() throws IOException {
    long sentNs = System.nanoTime();
    try {
      if (lease.isPolled()) {
        // The poll is late, and little time is left to wait for its node.
        nodes.sendElsewhere("PUT", path + "/lease", lease.token);
      } else {
        nodes.send("PUT", path + "/lease", null, lease.token, Duration.ZERO);
      }
      lease.onRenewed(sentNs);
    } catch (Nodes.RejectedException e) {
      if (e.status != 404) {
        throw e;
      }
      lease.setHeld(false);
    }
  }

  private void register() throws IOException {
    Map<String, Object> body = Json.object("host", instance.findHost(), "port", instance.getPort());
    body.put("status", status);
    body.put("weight", settings.weight());
    body.put("zone", follower.caller.labels.getOrDefault("zone", ""));
    body.put("version", follower.caller.labels.getOrDefault("version", ""));
    body.put("metadata", instance.getMetadata());
    body.put("ttl_ms", settings.ttl().toMillis());
    if (registeredId == null && !follower.recorder.isOn()) {
      TracingAgent.markProcess(instance.getInstanceId(), false);
    }
    registeredId = instance.getInstanceId();
    follower.features.add("serves:" + instance.findHost() + ":" + instance.getPort());
    lease.setAddress(instance.findHost(), instance.getPort());
    path = instances + Facts.quote(registeredId, "");
    // If the response is lost, the nodes may have either status.
    sentStatus = null;
    long sentNs = System.nanoTime();
    nodes.send("PUT", path, body, lease.token, Duration.ZERO);
    lease.onRenewed(sentNs);
    sentStatus = (String) body.get("status");
    lease.setHeld(true);
    wasRegistered = true;
    String place = " in namespace " + settings.namespace() + ", group " + settings.group();
    place += "up".equals(sentStatus) ? "" : "; it gets no calls while it refuses traffic";
    LOG.info("registered " + instance.getServiceId() + " at " + instance.getInstanceId() + place);
  }

  /** Drains and deregisters. If both fail, the lease is no longer renewed. */
  void leave() {
    synchronized (changing) {
      synchronized (this) {
        isWanted = false;
      }
      // A drain's long time-out at each of several absent nodes would outlast a grace period.
      if (path != null && (follower.isCutOff || !drain())) {
        deregister();
      }
      synchronized (this) {
        lease.setHeld(false);
        path = null;
      }
    }
  }

  /** Returns whether all callers have confirmed, upon which the node removes the instance. */
  private boolean drain() {
    Duration timeout = settings.drainTimeout();
    Object body = Json.object("timeout_ms", timeout.toMillis(), "deregister", true);
    Json drained;
    try {
      // The node may use a second more for the answers of other nodes.
      drained = nodes.send("POST", path + "/drain", body, lease.token, timeout.plusSeconds(1));
    } catch (IOException e) {
      LOG.warn("cannot drain, and leaving without the callers' confirmation: " + e.getMessage());
      return false;
    }
    long disabledForMs = (long) drained.number("disabled_for_ms", 0);
    drainedNs = System.nanoTime() - TimeUnit.MILLISECONDS.toNanos(disabledForMs);
    unconfirmedPorts = drained.get("unconfirmed_ports").list(Json::text);
    if (drained.flag("applied")) {
      LOG.info("drained: " + (int) drained.number("subscribers") + " callers have confirmed");
    } else {
      List<String> late = drained.get("lacking").list(subscriber -> subscriber.text("client_name"));
      LOG.warn("stopping, although these callers have not confirmed the drain: " + late);
    }
    return drained.flag("applied");
  }

  private void deregister() {
    try {
      nodes.send("DELETE", path, null, lease.token, Duration.ZERO);
    } catch (IOException e) {
      LOG.warn("cannot deregister, so callers may call until the lease ends: " + e.getMessage());
    }
  }
}
