package io.ssgovern.spring.config;

import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.SmartApplicationListener;

/**
 * Follows the imported items from the start of the application until it closes.
 *
 * <p>Invariant: a poll names a version as used only after its refresh has returned.
 */
final class ItemFollower implements SmartApplicationListener {
  private static final Log LOG = LogFactory.getLog(ItemFollower.class);
  private static final long PAUSE_MS_MIN = 250;
  private static final long PAUSE_MS_MAX = 4_000;
  private static final long LEAVE_MS = 1_000;

  /** A node forgets a program that does not poll, and publishers would then not wait for it. */
  private static final long BUSY_POLL_MS = 2_000;

  private final ConfigurableApplicationContext context;
  private final Imports imports;
  private volatile boolean isClosed;

  ItemFollower(ConfigurableApplicationContext context, Imports imports) {
    this.context = context;
    this.imports = imports;
  }

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return ApplicationStartedEvent.class.isAssignableFrom(type)
        || ContextClosedEvent.class.isAssignableFrom(type);
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    if (event instanceof ContextClosedEvent) {
      if (event.getSource() == context) {
        leave();
      }
    } else if (((ApplicationStartedEvent) event).getApplicationContext() == context) {
      // Only now, so that the cache has nothing with which a start has failed.
      imports.poll.store(imports.used);
      Refresh refresh = new Refresh(context, imports);
      start("ssgovern-config", () -> follow(refresh));
    }
  }

  /** The thread has the application's class loader, because it creates beans. */
  private Thread start(String name, Runnable work) {
    Thread thread = new Thread(work, name);
    thread.setDaemon(true);
    thread.setContextClassLoader(context.getClassLoader());
    thread.start();
    return thread;
  }

  private void follow(Refresh refresh) {
    Map<ItemImport, Item> received = imports.used;
    ItemPoll.Report report = ItemPoll.Report.APPLIED;
    long pauseMs = 0;
    Class<?> logged = null;
    try {
      while (!isClosed) {
        try {
          final Map<ItemImport, Item> newest =
              imports.poll.send(received, imports.used, report, ItemPoll.WAIT);
          if (pauseMs > 0) {
            LOG.info("following the configuration again");
          }
          pauseMs = 0;
          logged = null;
          if (!newest.equals(received) && !isClosed) {
            received = newest;
            report = apply(refresh, newest);
          }
        } catch (IOException e) {
          // Once for an outage, and once for a refusal.
          if (e.getClass() != logged && !isClosed) {
            logged = e.getClass();
            LOG.warn("cannot follow the configuration, which stays as it is: " + e.getMessage());
          }
          pauseMs = Math.min(Math.max(PAUSE_MS_MIN, 2 * pauseMs), PAUSE_MS_MAX);
          Thread.sleep(pauseMs);
        }
      }
    } catch (InterruptedException e) {
      LOG.warn("no longer following the configuration, because its thread was interrupted");
    }
  }

  private ItemPoll.Report apply(Refresh refresh, Map<ItemImport, Item> items)
      throws InterruptedException {
    Map<ItemImport, Item> before = imports.used;
    CompletableFuture<ItemPoll.Report> done =
        CompletableFuture.supplyAsync(
            () -> refresh.apply(items), work -> start("ssgovern-refresh", work));
    while (true) {
      try {
        return done.get(BUSY_POLL_MS, TimeUnit.MILLISECONDS);
      } catch (TimeoutException stillBusy) {
        tell(isClosed ? Collections.emptyMap() : items, before);
      } catch (ExecutionException e) {
        LOG.error("the refresh failed: " + imports.secrets.masked(e.getCause()));
        return new ItemPoll.Report("its refresh failed: see its log", "");
      }
    }
  }

  /** Polls without a wait, and ignores the answer. */
  private void tell(Map<ItemImport, Item> received, Map<ItemImport, Item> used) {
    try {
      imports.poll.send(received, used, ItemPoll.Report.APPLYING, Duration.ZERO);
    } catch (IOException e) {
      LOG.debug("cannot report to a node: " + e.getMessage());
    }
  }

  /** Without this, publishers would wait for the application until its node forgets it. */
  private void leave() {
    isClosed = true;
    try {
      start("ssgovern-config", () -> tell(Collections.emptyMap(), imports.used)).join(LEAVE_MS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }
}
