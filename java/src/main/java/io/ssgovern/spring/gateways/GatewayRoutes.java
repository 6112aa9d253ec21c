package io.ssgovern.spring.gateways;

import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.cloud.context.scope.refresh.RefreshScopeRefreshedEvent;
import org.springframework.cloud.gateway.event.RefreshRoutesEvent;
import org.springframework.cloud.gateway.event.RefreshRoutesResultEvent;
import org.springframework.cloud.gateway.route.RouteDefinitionRouteLocator;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.event.SmartApplicationListener;

/**
 * Learns whether the reactive gateway could build its routes after a refresh. If it cannot, it
 * keeps the old ones and lets the refresh succeed, although its next start would fail.
 */
public final class GatewayRoutes implements SmartApplicationListener {
  /** The gateway's bean that builds the routes again after a refresh. */
  public static final String REFRESHER = "routeRefreshListener";

  private static final int WAIT_S = 30;
  private static final String CANNOT_BUILD =
      "it cannot build the routes, and keeps the old: see its log";

  /** The first outcome since the last refresh. */
  private final BlockingQueue<RefreshRoutesResultEvent> outcome = new LinkedBlockingQueue<>(1);

  /** Whether this thread has asked the gateway to build its routes. */
  private final ThreadLocal<Boolean> hasRequested = ThreadLocal.withInitial(() -> false);

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return RefreshScopeRefreshedEvent.class.isAssignableFrom(type)
        || RefreshRoutesEvent.class.isAssignableFrom(type)
        || RefreshRoutesResultEvent.class.isAssignableFrom(type);
  }

  /** An earlier outcome must be forgotten before the gateway hears of the refresh. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    if (event instanceof RefreshRoutesResultEvent) {
      outcome.offer((RefreshRoutesResultEvent) event);
    } else if (event instanceof RefreshRoutesEvent) {
      hasRequested.set(true);
    } else {
      outcome.clear();
    }
  }

  /**
   * Runs the application's listeners. If one of them requests new routes, returns why those cannot
   * be built. Otherwise, and once they are in use, returns an empty text.
   */
  public String problemOf(Runnable listeners, BeanFactory beans) {
    hasRequested.set(false);
    outcome.clear();
    listeners.run();
    if (!hasRequested.get()) {
      return "";
    }
    // The outcome may be that of an earlier request, such as the one of the gateway's start.
    try {
      beans
          .getBeanProvider(RouteDefinitionRouteLocator.class)
          .ifUnique(locator -> locator.getRoutes().blockLast(Duration.ofSeconds(WAIT_S)));
    } catch (RuntimeException loggedByTheGateway) {
      return CANNOT_BUILD;
    }
    return problem();
  }

  /** Waits for the routes of the last refresh. Returns an empty text if they are in use. */
  public String problem() {
    try {
      RefreshRoutesResultEvent result = outcome.poll(WAIT_S, TimeUnit.SECONDS);
      if (result == null) {
        return "it has not built its routes within " + WAIT_S + " s";
      }
      return result.isSuccess() ? "" : CANNOT_BUILD;
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return "it was interrupted while it built its routes";
    }
  }
}
