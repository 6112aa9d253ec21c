package io.ssgovern.spring.election;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.StartupException;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.context.event.ContextClosedEvent;

/** Ties a {@link Candidate} to the application's life, its instance and its nodes. */
final class Election implements ApplicationListener<ApplicationEvent>, DisposableBean {
  private static final long LEASE_MS_MIN = 3_000;
  private static final long LEASE_MS_MAX = 60_000;

  private final ApplicationContext context;
  private final SsGovernProperties settings;
  private final Nodes nodes;
  private final Follower follower;
  private final Registrar registrar;
  private final CompletableFuture<Void> hasMethods;
  private final Candidate candidate;

  Election(
      ApplicationContext context,
      SsGovernProperties settings,
      Nodes nodes,
      Follower follower,
      Registrar registrar,
      LeaderMethods methods) {
    this.context = context;
    this.settings = settings;
    this.nodes = nodes;
    this.follower = follower;
    this.registrar = registrar;
    hasMethods = methods.found;
    candidate = new Candidate(follower.caller.name, this::send, this::obstacle, System::nanoTime);
    methods.candidate = candidate;
    Term.ELECTIONS.incrementAndGet();
  }

  @Override
  public boolean supportsAsyncExecution() {
    return false;
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    if (event instanceof ApplicationReadyEvent
        && ((ApplicationReadyEvent) event).getApplicationContext() == context) {
      if (!follower.caller.name.isEmpty()) {
        hasMethods.thenRun(candidate::start);
      } else if (hasMethods.isDone()) {
        throw new StartupException(
            "@LeaderOnly needs the name of a service", "Set spring.application.name.");
      }
    } else if (event instanceof ContextClosedEvent && event.getSource() == context) {
      candidate.leave();
    }
  }

  @Override
  public void destroy() throws InterruptedException {
    Term.ELECTIONS.decrementAndGet();
    candidate.close();
  }

  /** The node also checks the instance, because only it knows of an operator's drain. */
  private String obstacle() {
    if (registrar.isServer() && !(registrar.isServing() && registrar.registeredId != null)) {
      return "it is not registered, or refuses traffic";
    }
    Target own = follower.own.now();
    if (own == Target.UNKNOWN) {
      return "it has not received the lanes yet";
    }
    Map<String, String> labels = new HashMap<>(follower.caller.labels);
    Registration instance = registrar.instance;
    instance.getMetadata().forEach(labels::putIfAbsent);
    if (registrar.registeredId != null) {
      labels.put("host", instance.getHost());
    }
    boolean isMember = own.rules.lanes.stream().anyMatch(lane -> lane.members.test(labels));
    return isMember || Facts.present(labels.get("lane")) != null ? "it is in a lane" : "";
  }

  private Json send(String step, String lease, Duration wait) throws IOException {
    long leaseMs = Math.max(LEASE_MS_MIN, Math.min(LEASE_MS_MAX, settings.ttl().toMillis()));
    Map<String, Object> body = Json.object("step", step, "lease_ms", leaseMs);
    body.put("instance", registrar.registeredId);
    body.put("process", String.format("%.100s (pid %s)", follower.host, follower.pid));
    String group = Facts.quote(settings.group(), "");
    String path = "services/" + group + "/" + Facts.quote(follower.caller.name, "") + "/election";
    return nodes.send("POST", path, body, lease, wait);
  }
}
