package io.ssgovern.spring;

import java.io.IOException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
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
 */
final class Registrar implements ApplicationListener<ApplicationEvent>, Ordered {
  private static final Log LOG = LogFactory.getLog(Registrar.class);
  private static final long RETRY_MS = 500;

  /** Spring Cloud's own switch, which {@code @EnableDiscoveryClient(autoRegister)} sets too. */
  private static final String AUTOMATIC = "spring.cloud.service-registry.auto-registration.enabled";

  private final ApplicationContext context;
  private final SsGovernProperties settings;
  private final Nodes nodes;
  private final Follower follower;
  private final String lease = newLease();
  private final ScheduledExecutorService timer =
      Executors.newSingleThreadScheduledExecutor(Follower.daemons("ssgovern-lease"));
  private int port;
  private String host;
  private volatile String path;
  private volatile boolean wasRegistered;
  private boolean isRegistered;
  private boolean isFailing;
  private boolean isDraining;

  Registrar(
      ApplicationContext context, SsGovernProperties settings, Nodes nodes, Follower follower) {
    this.context = context;
    this.settings = settings;
    this.nodes = nodes;
    this.follower = follower;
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
    try {
      // The events of child contexts, such as Feign's, arrive here too.
      if (event instanceof ApplicationReadyEvent ready
          && ready.getApplicationContext() == context) {
        start(context.getEnvironment());
      } else if (event instanceof ContextClosedEvent && event.getSource() == context) {
        drain();
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void start(Environment environment) throws InterruptedException {
    int served = environment.getProperty("local.server.port", Integer.class, 0);
    port = settings.port() == null ? served : settings.port();
    Leftovers.warnings(context).forEach(LOG::warn);
    if (!settings.register() || !environment.getProperty(AUTOMATIC, Boolean.class, true)) {
      return;
    } else if (port <= 0) {
      LOG.info("not registering, as no embedded web server runs; for a WAR, set ssgovern.port");
      return;
    } else if (follower.caller.name().isEmpty()) {
      throw new IllegalStateException("set spring.application.name, or ssgovern.register=false");
    }
    String bound = environment.getProperty("server.address", "").replaceAll("^[0.:]*$", "");
    host = Facts.present(settings.host() == null ? bound : settings.host());
    // The first request must find the lanes that it may enter.
    follower.own.ready.join();
    keep(true);
  }

  /** Registers or renews, and schedules its own next run. */
  private synchronized void keep(boolean isFirst) {
    long pauseMs = settings.ttl().toMillis() / 3;
    try {
      if (!(isRegistered && renew()) && !isDraining) {
        register();
      }
      isFailing = false;
    } catch (IOException e) {
      if (isFirst && e instanceof Nodes.RejectedException) {
        throw new IllegalStateException("ss-govern rejects this instance: " + e.getMessage(), e);
      } else if (!isFailing) {
        LOG.warn("cannot register or renew this instance, and trying on: " + e.getMessage());
      }
      isFailing = true;
      pauseMs = RETRY_MS;
    } catch (InterruptedException stopped) {
      Thread.currentThread().interrupt();
      return;
    }
    timer.schedule(() -> keep(false), pauseMs, TimeUnit.MILLISECONDS);
  }

  private boolean renew() throws IOException, InterruptedException {
    try {
      nodes.send("PUT", path + "/lease", null, lease, Duration.ZERO);
    } catch (Nodes.RejectedException e) {
      if (e.status != 404) {
        throw e;
      }
      isRegistered = false;
    }
    return isRegistered;
  }

  private void register() throws IOException, InterruptedException {
    host = host == null ? nodes.ownAddress() : host;
    String id = Endpoint.bracketed(host) + ":" + port;
    String service = follower.caller.name();
    path =
        "services/%s/%s/instances/%s"
            .formatted(
                Facts.quote(settings.group(), ""), Facts.quote(service, ""), Facts.quote(id, ""));
    Map<String, Object> instance =
        Map.of(
            "host", host,
            "port", port,
            "weight", settings.weight(),
            "zone", follower.caller.labels().getOrDefault("zone", ""),
            "version", follower.caller.labels().getOrDefault("version", ""),
            "metadata", settings.metadata(),
            "ttl_ms", settings.ttl().toMillis());
    nodes.send("PUT", path, instance, lease, Duration.ZERO);
    isRegistered = true;
    wasRegistered = true;
    LOG.info("registered " + service + " at " + id);
  }

  private void drain() throws InterruptedException {
    synchronized (this) {
      isDraining = true;
    }
    try {
      if (path != null) {
        Duration timeout = settings.drainTimeout();
        Object body = Map.of("timeout_ms", timeout.toMillis(), "deregister", true);
        // The node may use a second more for the answers of other nodes.
        report(nodes.send("POST", path + "/drain", body, lease, timeout.plusSeconds(1)));
      }
    } catch (IOException e) {
      LOG.warn("cannot drain, so callers may call until the lease ends: " + e.getMessage());
    } finally {
      timer.shutdownNow();
    }
    // A caller may have chosen this instance just before it confirmed.
    Thread.sleep(wasRegistered ? settings.drainPause().toMillis() : 0);
  }

  private void report(Json drained) throws IOException, InterruptedException {
    List<String> ports = drained.get("unconfirmed_ports").list(Json::text);
    if (!ports.isEmpty()) {
      LOG.warn("callers on the ports " + ports + " confirm no drain: see ssgovern.drain-pause");
    }
    if (drained.flag("applied")) {
      LOG.info("drained: " + (int) drained.number("subscribers") + " callers have confirmed");
    } else {
      List<String> late = drained.get("lacking").list(each -> each.text("client_name"));
      LOG.warn("stopping, although these callers have not confirmed the drain: " + late);
      nodes.send("DELETE", path, null, lease, Duration.ZERO);
    }
  }

  /** A token that is made here keeps a registration idempotent if its answer is lost. */
  private static String newLease() {
    byte[] secret = new byte[16];
    new SecureRandom().nextBytes(secret);
    return "ssl_" + Base64.getUrlEncoder().withoutPadding().encodeToString(secret);
  }
}
