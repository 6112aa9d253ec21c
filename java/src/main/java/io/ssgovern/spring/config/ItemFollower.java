package io.ssgovern.spring.config;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Address;
import io.ssgovern.spring.nodes.LongPoll;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.nodes.PolledItems;
import java.io.IOException;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.SmartApplicationListener;

/**
 * Follows the imported items until the application closes, in the process's poll or in their own.
 * Refreshes run in a thread of their own, one at a time, once the application has started.
 *
 * <p>Invariant: a poll names a version as used only after its refresh has returned.
 */
public final class ItemFollower implements SmartApplicationListener, PolledItems {
  private static final Log LOG = LogFactory.getLog(ItemFollower.class);
  private static final long PAUSE_MS_MAX = 4_000;
  private static final long LEAVE_MS = 1_000;

  private final ConfigurableApplicationContext context;
  private final ImportedItems imports;
  private volatile Runnable restartProcessPoll = () -> {};
  private volatile boolean isCarried;
  private volatile boolean isClosed;

  /** Null until the application has started. */
  private volatile OwnPoll ownPoll;

  /** Null until the application has started. */
  private volatile ItemRefresher refresher;

  // The lock on this guards the remaining fields, and is never held during a refresh.
  private Map<ItemImport, Item> received;

  /** The items of the running refresh, or else of the last one. */
  private Map<ItemImport, Item> attempted;

  /** The items that were in use when the last refresh returned. */
  private Map<ItemImport, Item> used;

  private ItemPoll.Report report = ItemPoll.Report.APPLYING;

  /** The kind of failure that was logged last, or null while the items are followed. */
  private Object logged;

  ItemFollower(ConfigurableApplicationContext context, ImportedItems imports) {
    this.context = context;
    this.imports = imports;
    received = attempted = used = imports.used;
  }

  /** Returns the name and version of each item in use, and never its content. 0 is for none. */
  public Map<String, Long> versions() {
    Map<String, Long> versions = new LinkedHashMap<>();
    imports.used.forEach((wanted, item) -> versions.put(wanted.toString(), item.version));
    return versions;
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
      ItemRefresher refresh = new ItemRefresher(context, imports);
      refresher = refresh;
      refresh.publishTexts(Collections.emptyMap());
      // Only now, so that the cache has nothing with which a start has failed.
      imports.poll.store(imports.used);
      onRefreshed(ItemPoll.Report.APPLIED);
      ownPoll = new OwnPoll();
      ownPoll.start();
      start("ssgovern-refresh", () -> keepRefreshing(refresh));
    }
  }

  @Override
  public String join(Nodes nodes, String group, Runnable restartPoll) {
    if (!imports.poll.join(nodes, group)) {
      return null;
    }
    restartProcessPoll = restartPoll;
    setCarried(true);
    return imports.poll.id;
  }

  @Override
  public synchronized List<String> unknown() {
    return used.keySet().stream()
        .filter(wanted -> used.get(wanted) == Item.UNKNOWN)
        .map(ItemImport::toString)
        .collect(Collectors.toList());
  }

  @Override
  public boolean needsRestart() {
    return refresher != null && refresher.missedItemsAtStart();
  }

  @Override
  public void setCarried(boolean isNowCarried) {
    if (isCarried != isNowCarried) {
      isCarried = isNowCarried;
      restartOwnPoll();
    }
  }

  @Override
  public Map<String, Object> state() throws IOException {
    Map<ItemImport, Item> newest;
    Map<ItemImport, Item> named;
    ItemPoll.Report outcome;
    synchronized (this) {
      newest = received;
      named = new LinkedHashMap<>(used);
      outcome = report;
      if (outcome == ItemPoll.Report.APPLYING) {
        // A version that returns while a refresh replaces it must not look confirmed.
        named.replaceAll(
            (key, item) -> item.version == newest.get(key).version ? attempted.get(key) : item);
      }
    }
    return isClosed ? null : imports.poll.state(newest, named, outcome);
  }

  @Override
  public synchronized void onAnswer(Json answer) {
    Json problem = answer.get("items_problem");
    if (!problem.isNull()) {
      warnOnce(problem.number("status", 0), problem.text("detail"));
    } else if (logged != null) {
      logged = null;
      LOG.info("following the configuration again");
    }
    Map<ItemImport, Item> newest = imports.poll.merged(received, answer);
    if (!newest.equals(received)) {
      received = newest;
      report = ItemPoll.Report.APPLYING;
      notifyAll();
    }
  }

  /** Warns once for an outage, and once for a refusal. */
  @Override
  public void onFailure(Exception failure) {
    warnOnce(failure.getClass(), failure.getMessage());
  }

  private synchronized void warnOnce(Object kind, String reason) {
    if (!kind.equals(logged) && !isClosed) {
      logged = kind;
      LOG.warn("cannot follow the configuration, which stays as it is: " + reason);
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

  private void keepRefreshing(ItemRefresher refresh) {
    try {
      for (Map<ItemImport, Item> items = nextItems(); items != null; items = nextItems()) {
        onRefreshed(apply(refresh, items));
      }
    } catch (InterruptedException e) {
      LOG.warn("no longer following the configuration, because its thread was interrupted");
    }
  }

  /** Waits for items that no refresh has tried. Returns null once the application closes. */
  private synchronized Map<ItemImport, Item> nextItems() throws InterruptedException {
    while (received == attempted && !isClosed) {
      wait();
    }
    attempted = received;
    return isClosed ? null : attempted;
  }

  private ItemPoll.Report apply(ItemRefresher refresh, Map<ItemImport, Item> items) {
    try {
      return refresh.apply(items);
    } catch (RuntimeException | Error e) {
      LOG.error("the refresh failed: " + imports.secrets.masked(e));
      return new ItemPoll.Report("its refresh failed: see its log", "");
    } finally {
      // A bean that has interrupted this thread must not end the following.
      Thread.interrupted();
    }
  }

  private void onRefreshed(ItemPoll.Report outcome) {
    synchronized (this) {
      used = imports.used;
      report = received == attempted ? outcome : ItemPoll.Report.APPLYING;
    }
    if (isCarried) {
      restartProcessPoll.run();
    } else {
      restartOwnPoll();
    }
  }

  private void restartOwnPoll() {
    if (ownPoll != null) {
      ownPoll.restart();
    }
  }

  /** Without this, publishers would wait for the application until its node forgets it. */
  private void leave() {
    synchronized (this) {
      isClosed = true;
      notifyAll();
    }
    if (ownPoll != null) {
      ownPoll.stop();
    }
    if (isCarried) {
      // A change ends the open poll, and the next one has no items. A request now could arrive
      // after the process's farewell, and the node would then wait for the process again.
      return;
    }
    try {
      start("ssgovern-config", imports.poll::sendFarewell).join(LEAVE_MS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Sends {@code pollItems} while the process's poll does not carry the items. */
  private final class OwnPoll extends LongPoll {
    OwnPoll() {
      super(imports.poll.nodes, PAUSE_MS_MAX);
    }

    @Override
    protected void poll(Address node) throws IOException, InterruptedException {
      Map<String, Object> body = isCarried ? null : state();
      if (body == null) {
        idle();
      } else {
        body.put("id", imports.poll.id);
        onAnswer(ask(node, imports.poll.path, body, WAIT));
      }
    }

    @Override
    protected void onFailure(Exception failure, int earlierFailures) {
      ItemFollower.this.onFailure(failure);
    }
  }
}
