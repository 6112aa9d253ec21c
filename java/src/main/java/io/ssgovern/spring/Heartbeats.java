package io.ssgovern.spring;

import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.discovery.event.HeartbeatEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;

/**
 * Tells Spring Cloud Gateway's discovery locator which services have instances. It builds its
 * routes anew only when the value of a HeartbeatEvent changes.
 */
final class Heartbeats implements ApplicationListener<ApplicationReadyEvent>, AutoCloseable {
  static final String LOCATOR = "discoveryClientRouteDefinitionLocator";

  private static final Log LOG = LogFactory.getLog(Heartbeats.class);
  private static final long PAUSE_S = 5;

  private final ApplicationContext context;
  private final DiscoveryClient discovery;
  private final ScheduledExecutorService timer =
      Executors.newSingleThreadScheduledExecutor(Follower.daemons("ssgovern-routes"));

  Heartbeats(ApplicationContext context, DiscoveryClient discovery) {
    this.context = context;
    this.discovery = discovery;
  }

  @Override
  public void onApplicationEvent(ApplicationReadyEvent event) {
    if (event.getApplicationContext() == context && context.containsBean(LOCATOR)) {
      timer.scheduleWithFixedDelay(this::beat, 0, PAUSE_S, TimeUnit.SECONDS);
    }
  }

  private void beat() {
    try {
      List<String> served =
          discovery.getServices().stream()
              .filter(each -> !discovery.getInstances(each).isEmpty())
              .toList();
      context.publishEvent(new HeartbeatEvent(this, served));
    } catch (RuntimeException e) {
      // An exception would end the schedule.
      LOG.warn("cannot refresh the gateway's routes: " + e);
    }
  }

  @Override
  public void close() {
    timer.shutdownNow();
  }
}
