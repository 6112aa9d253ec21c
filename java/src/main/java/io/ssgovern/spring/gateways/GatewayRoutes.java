package io.ssgovern.spring.gateways;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.cloud.context.scope.refresh.RefreshScopeRefreshedEvent;
import org.springframework.cloud.gateway.event.RefreshRoutesResultEvent;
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

  /** The first outcome since the last refresh. */
  private final BlockingQueue<RefreshRoutesResultEvent> outcome = new LinkedBlockingQueue<>(1);

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return RefreshScopeRefreshedEvent.class.isAssignableFrom(type)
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
    } else {
      outcome.clear();
    }
  }

  /** Waits for the routes of the last refresh. Returns an empty text if they are in use. */
  public String problem() {
    try {
      RefreshRoutesResultEvent result = outcome.poll(WAIT_S, TimeUnit.SECONDS);
      if (result == null) {
        return "it has not built its routes within " + WAIT_S + " s";
      }
      return result.isSuccess() ? "" : "it cannot build the routes, and keeps the old: see its log";
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return "it was interrupted while it built its routes";
    }
  }
}
