package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * The one open poll of this process, for its services, items and lease. It goes through the stream,
 * or else is a request of {@code pollAll}.
 *
 * <p>Where the token has no right to that route, this sends {@code pollServices}, and the items
 * and the lease use their own routes.
 *
 * <p>Invariant: a request omits the state only if the directly preceding one had the same state,
 * and the same address has answered it.
 */
final class ProcessPoll extends LongPoll {
  private static final Log LOG = LogFactory.getLog(ProcessPoll.class);
  private static final long PAUSE_MS_MAX = 2_000;

  /** The mean time until a node that has rejected {@code pollAll} is asked again. */
  private static final long RETRY_NS = TimeUnit.SECONDS.toNanos(60);

  /** After so many in a row, a node evidently ignores the state. */
  private static final int RESENDS_MAX = 3;

  final Lease lease;

  /** When to leave the separate routes, while they are in use. */
  volatile long retryAtNs;

  /** The last answer's tag of the collectors and report settings; empty if it had none. */
  volatile String reporting = "";

  private final Follower follower;
  private final Nodes nodes;
  private final String path;
  private final String id;
  private final Streams streams;
  private final String streamQuery;
  private final AtomicLong serial = new AtomicLong();

  /** Null unless the application imports items that this poll can carry. */
  private final PolledItems items;

  /** The state that the node at {@code polled} has, or null. */
  private Map<String, Object> delivered;

  private Address polled;
  private volatile long lastNode;
  private volatile boolean usesOwnRoutes;

  ProcessPoll(Follower follower, Nodes nodes, SsGovernProperties settings, PolledItems imported) {
    super(nodes, PAUSE_MS_MAX);
    this.follower = follower;
    this.nodes = nodes;
    path = "following/" + Facts.quote(settings.group(), "");
    lease = new Lease(settings.ttl(), this::restart);
    streams = new Streams(nodes, this::restart);
    streamQuery =
        withWait("/stream", lease.pollWait())
            + "&timeout_ms="
            + settings.heartbeatTimeout().toMillis();
    String shared = imported == null ? null : imported.join(nodes, settings.group(), this::restart);
    id = shared == null ? UUID.randomUUID().toString() : shared;
    items = shared == null ? null : imported;
  }

  @Override
  protected void poll(Address node) throws IOException, InterruptedException {
    // A failure or a move makes a new object, and the token's rights may have changed by then.
    if (node != polled) {
      polled = node;
      delivered = null;
      useOwnRoutes(false);
    } else if (usesOwnRoutes && System.nanoTime() - retryAtNs >= 0) {
      useOwnRoutes(false);
    }
    if (usesOwnRoutes) {
      pollServices(node);
      return;
    }
    try {
      boolean isIdle = serial.get() == 0 && currentState(false).isEmpty();
      pollAll(node, isIdle ? null : streamTo(node));
    } catch (Nodes.RejectedException e) {
      if (e.status != 403) {
        throw e;
      }
      LOG.debug("using separate requests for services, items and the lease: " + e.getMessage());
      retryAtNs = System.nanoTime() + RETRY_NS / 2 + ThreadLocalRandom.current().nextLong(RETRY_NS);
      streams.close();
      useOwnRoutes(true);
      lease.onNotPolled();
      repeat();
    }
  }

  private void useOwnRoutes(boolean isNeeded) {
    usesOwnRoutes = isNeeded;
    reporting = isNeeded ? "" : reporting;
    if (items != null) {
      items.setCarried(!isNeeded);
    }
  }

  private void pollServices(Address node) throws IOException, InterruptedException {
    Map<String, Object> body = follower.state();
    if (body == null) {
      idle();
    } else {
      body.put("id", id);
      follower.onAnswer(ask(node, path, body, WAIT));
    }
  }

  private StreamPoll streamTo(Address node) throws IOException {
    try {
      return streams.to(node, path + streamQuery + "&name=" + Facts.quote(follower.name(), ""));
    } catch (IOException e) {
      nodes.leave(node);
      throw e;
    }
  }

  private Map<String, Object> currentState(boolean isForStream) throws IOException {
    Map<String, Object> state = Json.object("services", follower.state());
    state.put("items", items == null ? null : items.state());
    state.put("lease", lease.state(follower.caller.name, isForStream));
    state.values().removeIf(Objects::isNull);
    return state;
  }

  private void pollAll(Address node, StreamPoll stream) throws IOException, InterruptedException {
    Map<String, Object> state = currentState(stream != null);
    if (state.isEmpty() && serial.get() == 0) {
      idle();
    }
    Json answer = stream == null ? askNode(node, state) : askStream(stream, state);
    reporting = answer.text("reporting");
    lastNode = (long) answer.number("node", 0);
    if (answer.flag("move")) {
      nodes.leave(node);
    }
    lease.onAnswer(answer);
    if (items != null) {
      items.onAnswer(answer);
    }
    follower.onAnswer(answer);
  }

  private Json askNode(Address node, Map<String, Object> state)
      throws IOException, InterruptedException {
    boolean isAtRest = state.equals(delivered);
    delivered = null;
    Object body = isAtRest ? Json.object("id", id, "serial", serial.get()) : withNewSerial(state);
    Json answer =
        ask(node, path + "/all", body, state.containsKey("lease") ? lease.pollWait() : WAIT);
    if (answer.flag("resend")) {
      if (!isAtRest) {
        throw new IOException(node + " has ignored the state of this process");
      }
      repeat();
    }
    // After a lost lease, the node must get a state even if the next registration restores this.
    delivered = answer.flag("lease_lost") ? null : state;
    streams.onPolled();
    return answer;
  }

  private Json askStream(StreamPoll poll, Map<String, Object> state)
      throws IOException, InterruptedException {
    delivered = null;
    Map<String, Object> message = poll.message(nextPoll(poll, state));
    Json answer = null;
    try {
      if (poll.hasAnswered && state.containsKey("lease")) {
        lease.watch();
      }
      answer = ask(poll.stream, message, push -> onPush(poll, push));
    } catch (IOException e) {
      throw onStreamFailed(poll, e);
    } finally {
      if (answer == null || answer.flag("resend")) {
        lease.unwatch(poll.stream.heardNs);
      }
    }
    boolean hasProblem = !answer.get("items_problem").isNull();
    poll.sent = hasProblem || answer.flag("resend") || answer.flag("lease_lost") ? null : state;
    poll.resends = answer.flag("resend") ? poll.resends + 1 : 0;
    if (poll.resends >= RESENDS_MAX) {
      streams.close();
      throw new IOException(poll.stream.node + " has ignored the state of this process");
    } else if (poll.resends > 0) {
      repeat();
    }
    poll.hasAnswered = true;
    poll.reporting = hasProblem ? null : answer.text("reporting");
    return answer;
  }

  private void onPush(StreamPoll poll, Json push) {
    follower.onAnswer(push);
    poll.onPush();
  }

  private Object nextPoll(StreamPoll poll, Map<String, Object> state) {
    Map<String, Object> changes = poll.changesTo(state);
    poll.sent = state;
    if (changes == null) {
      return withNewSerial(state);
    }
    return changes.isEmpty()
        ? Json.object("id", id, "serial", serial.get())
        : Json.object("id", id, "serial", serial.incrementAndGet(), "changes", changes);
  }

  private IOException onStreamFailed(StreamPoll poll, IOException failure) {
    streams.close();
    if (failure instanceof Nodes.RejectedException) {
      return failure;
    }
    Address node = poll.stream.node;
    nodes.leave(node);
    if (failure instanceof Nodes.OverloadedException) {
      return new Nodes.OverloadedException(node + ": " + failure.getMessage());
    } else if (poll.hasAnswered) {
      // A load balancer may end any connection, and the instance has only a second to return.
      LOG.debug("opening another stream: " + failure.getMessage());
      repeat();
    }
    return new IOException(node + ": " + failure.getMessage(), failure);
  }

  private Object withNewSerial(Map<String, Object> state) {
    Map<String, Object> sent = Json.object("last_node", lastNode);
    sent.putAll(state);
    return Json.object("id", id, "serial", serial.incrementAndGet(), "state", sent);
  }

  @Override
  protected void onFailure(Exception failure, int earlierFailures) {
    if (earlierFailures % 60 == 0) {
      String reason = failure instanceof IOException ? failure.getMessage() : failure.toString();
      LOG.warn("cannot follow services, and keeping their last instances: " + reason);
    }
    lease.onNotPolled();
    if (items != null && !usesOwnRoutes) {
      items.onFailure(failure);
    }
    follower.onFailure(failure);
  }

  @Override
  protected void onRecovery() {
    LOG.info("following services again");
  }

  /** Sends a request of {@code shareLimits}, which any node passes on to the primary. */
  Json shareLimits(Map<String, Object> request) throws IOException {
    request.put("id", id);
    return nodes.sendOnce(path + "/limits", request);
  }

  /** After {@link #stop}, and after {@link #leave} if a node may answer. */
  void closeStream() {
    streams.stop();
  }

  /** After {@link #stop}, reports that to the node, so that no drain waits for this process. */
  void leave() {
    Map<String, Object> services = follower.state();
    try {
      if (usesOwnRoutes && services != null) {
        services.putAll(Json.object("id", id, "services", Collections.emptyList()));
        nodes.send("POST", path, services, null, Duration.ZERO);
      } else if (!usesOwnRoutes && serial.get() > 0) {
        nodes.send("POST", path + "/all", withNewSerial(Json.object()), null, Duration.ZERO);
      }
    } catch (IOException e) {
      LOG.debug("the node will forget this process by itself", e);
    }
  }
}
