package io.ssgovern.spring.registry;

import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.settings.Libraries;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;

/**
 * Publishes Spring Cloud's HeartbeatEvent, whose listeners read the registry anew when its value
 * changes. The value holds the instances of the followed services.
 */
public final class Heartbeats implements ApplicationListener<ApplicationReadyEvent>, AutoCloseable {

  /** Spring Boot Admin's bean, which needs every service, as the gateway's locator does. */
  private static final String ADMIN = "instanceDiscoveryListener";

  private static final Log LOG = LogFactory.getLog(Heartbeats.class);
  private static final long PAUSE_S = 5;
  private static final int UNCHANGED_MAX = 6;

  private final ApplicationContext context;
  private final Follower follower;
  private final ScheduledExecutorService timer = Daemons.timer("ssgovern-heartbeat");
  private Object published;
  private int unchanged;

  public Heartbeats(ApplicationContext context, Follower follower) {
    this.context = context;
    this.follower = follower;
  }

  @Override
  public void onApplicationEvent(ApplicationReadyEvent event) {
    if (event.getApplicationContext() == context) {
      timer.scheduleWithFixedDelay(this::beat, 0, PAUSE_S, TimeUnit.SECONDS);
    }
  }

  private void beat() {
    try {
      if (context.containsBean(Libraries.LOCATOR) || context.containsBean(ADMIN)) {
        follower.names().forEach(name -> follower.follow(name).awaitReady());
      }
    } catch (RuntimeException e) {
      LOG.warn("cannot follow every service: " + e.getMessage());
    }
    try {
      Object value = follower.available();
      if (!value.equals(published) || ++unchanged >= UNCHANGED_MAX) {
        published = value;
        unchanged = 0;
        context.publishEvent(new HeartbeatEvent(this, value));
      }
    } catch (RuntimeException e) {
      // An exception would end the schedule.
      LOG.warn("a listener of HeartbeatEvent failed", e);
    }
  }

  @Override
  public void close() {
    timer.shutdownNow();
  }
}
