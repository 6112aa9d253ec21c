package io.ssgovern.spring.registry;

import io.ssgovern.spring.settings.Settings;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.context.ApplicationContext;
import org.springframework.context.SmartLifecycle;

/**
 * Lets running requests finish before any library shuts down.
 *
 * <p>Spring waits for them only after ContextClosedEvent, which already stops Dubbo and executors.
 * So this starts Spring's own wait early, and Spring then skips it.
 */
public final class Shutdown {
  private static final String WEB = "webServerGracefulShutdown";
  private static final String LIMIT = "spring.lifecycle.timeout-per-shutdown-phase";
  private static final long CHECK_MS = 20;

  /** A server beside the web server, which registers by itself. */
  public interface Server {
    /** Deregisters, but keeps serving. Returns whether it has had callers. */
    boolean leave();

    boolean isIdle();
  }

  private final ApplicationContext context;
  private final List<Server> servers;

  Shutdown(ApplicationContext context) {
    this.context = context;
    servers = context.getBeanProvider(Server.class).stream().collect(Collectors.toList());
  }

  /** Deregisters the other servers, and returns whether one of them has had callers. */
  boolean leave() {
    return servers.stream().map(Server::leave).reduce(false, Boolean::logicalOr);
  }

  /** Closes the web server's port, and waits for the running requests of all servers. */
  void finishRequests() throws InterruptedException {
    Binder binder = Binder.get(context.getEnvironment());
    if ("immediate".equalsIgnoreCase(Settings.text(context.getEnvironment(), "server.shutdown"))) {
      return;
    }
    AtomicBoolean isWebIdle = new AtomicBoolean(true);
    // The callers of another registry need the port until its starter has deregistered.
    if (context.containsLocalBean(WEB)
        && context.getBeanNamesForType(AutoServiceRegistration.class).length == 0) {
      SmartLifecycle web = context.getBean(WEB, SmartLifecycle.class);
      if (web.isRunning()) {
        isWebIdle.set(false);
        web.stop(() -> isWebIdle.set(true));
      }
    }
    Duration limit = binder.bind(LIMIT, Duration.class).orElse(Duration.ofSeconds(30));
    long endNs = System.nanoTime() + limit.toNanos();
    while (!(isWebIdle.get() && servers.stream().allMatch(Server::isIdle))) {
      if (System.nanoTime() - endNs >= 0) {
        LogFactory.getLog(Shutdown.class)
            .warn("stopping, although requests still run: see " + LIMIT);
        return;
      }
      Thread.sleep(CHECK_MS);
    }
  }
}
