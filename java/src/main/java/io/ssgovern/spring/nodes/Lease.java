package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * What the poll and the registrar know about this process's lease. The poll renews it, and the
 * registrar does so when {@link #dueInMs} has run out. No method blocks.
 */
public final class Lease {
  /** Allows for the travel of a poll and its response. */
  private static final long SLACK_MS_MAX = 500;

  /** A token that is made here keeps a registration idempotent if its answer is lost. */
  public final String token = newToken();

  private final long ttlMs;
  private final Runnable restartPoll;
  private volatile Runnable wakeRegistrar = () -> {};
  private volatile boolean isHeld;
  private volatile boolean isPolled;
  private volatile long renewedNs;

  /** Whether a stream's node renews the lease, and would report a failure to do so. */
  private volatile boolean isWatched;

  /** Whether it has reported one. */
  private volatile boolean isLate;

  /** The instance's address, by which a stream's node tells machines apart. */
  private volatile Map<String, Object> address = Json.object();

  Lease(Duration ttl, Runnable restartPoll) {
    ttlMs = ttl.toMillis();
    this.restartPoll = restartPoll;
  }

  /** The listener runs when the lease is lost, or polls stop renewing it. It must not block. */
  public void listen(Runnable listener) {
    wakeRegistrar = listener;
  }

  /** Whether the instance is registered, as far as this process knows. */
  public boolean isHeld() {
    return isHeld;
  }

  /** Whether polls should be renewing it. */
  public boolean isPolled() {
    return isPolled;
  }

  /** Adds the lease to the poll, or removes it. */
  public synchronized void setHeld(boolean isNowHeld) {
    boolean isNew = isNowHeld != isHeld;
    isHeld = isNowHeld;
    if (isNew) {
      restartPoll.run();
    }
  }

  /** Notes a renewal or a registration at a time of {@link System#nanoTime}. */
  public synchronized void onRenewed(long timeNs) {
    renewedNs = !isHeld || timeNs - renewedNs > 0 ? timeNs : renewedNs;
    isLate = false;
  }

  /**
   * Returns the time until the registrar must renew. A poll renews when it arrives, and reports
   * that a third of the ttl later, so at rest the last known renewal is up to two thirds old.
   */
  public long dueInMs() {
    if (isWatched && !isLate) {
      return ttlMs / 3;
    }
    long ageMsMax = isPolled ? 2 * ttlMs / 3 + Math.min(SLACK_MS_MAX, ttlMs / 6) : ttlMs / 3;
    return ageMsMax - TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - renewedNs);
  }

  /** Returns how long a poll with this lease may wait. */
  Duration pollWait() {
    return Duration.ofMillis(Math.min(LongPoll.WAIT.toMillis(), ttlMs / 3));
  }

  /** Returns the lease's part of the poll's state, or null. */
  Map<String, Object> state(String service, boolean isForStream) {
    Map<String, Object> state = Json.object("service", service, "token", token);
    state.putAll(isForStream ? address : Json.object());
    return isHeld ? state : null;
  }

  public void setAddress(String host, int port) {
    address = Json.object("host", host, "port", port);
  }

  /** Called while a stream's poll with this lease is open. */
  void watch() {
    isWatched = true;
  }

  /** Called when that poll has ended without a response. The node was last heard at that time. */
  void unwatch(long heardNs) {
    if (isWatched && !isLate) {
      onRenewed(heardNs - pollWait().toNanos());
    }
    isWatched = false;
  }

  /** Reads a response of {@code pollAll} that has just arrived. */
  void onAnswer(Json answer) {
    isPolled = true;
    if (answer.flag("lease_lost")) {
      setHeld(false);
      wakeRegistrar.run();
    } else if (!answer.get("lease_age_ms").isNull()) {
      onRenewed(System.nanoTime() - (long) (answer.number("lease_age_ms") * 1e6));
    }
    boolean wasWatched = isWatched;
    isWatched = false;
    isLate = wasWatched && System.nanoTime() - renewedNs > 3 * pollWait().toNanos() / 2;
    if (isLate) {
      wakeRegistrar.run();
    }
  }

  void onNotPolled() {
    if (isPolled) {
      isPolled = false;
      wakeRegistrar.run();
    }
  }

  private static String newToken() {
    byte[] secret = new byte[16];
    new SecureRandom().nextBytes(secret);
    return "ssl_" + Base64.getUrlEncoder().withoutPadding().encodeToString(secret);
  }
}
