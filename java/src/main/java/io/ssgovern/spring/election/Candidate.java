package io.ssgovern.spring.election;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.time.Duration;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Keeps this process in the election of its service's leader. Mirrors the SDK's {@code
 * election/election.py}.
 *
 * <p>Invariants: the process stops leading before it resigns. It resigns only while none of its
 * methods runs, and begins no new term during one.
 */
final class Candidate {
  private static final Log LOG = LogFactory.getLog(Candidate.class);
  private static final long TICK_MS = 100;
  private static final long RETRY_MS = 1_000;
  private static final long CLOSE_MS = 2_000;

  /** A wait lasts 20 s. An acquisition outlasts a failover, because a lost one blocks a lease. */
  private static final Duration LONG_STEP = Duration.ofSeconds(20);

  /** Sends one step of the operation electLeader. */
  interface Steps {
    Json send(String step, String lease, Duration wait) throws IOException;
  }

  private final String service;
  private final Steps steps;
  private final Supplier<String> ownObstacle;
  private final LongSupplier nowNs;
  private final Thread thread = Daemons.named("ssgovern-election").newThread(this::keep);

  private Term term;
  private int runningCalls;
  private boolean isLeaving;

  /** Whether the process holds a term, or may be about to get one. */
  private boolean isEngaged;

  private String logged = "";

  /** {@code ownObstacle} returns why this process must not lead now, or an empty text. */
  Candidate(String service, Steps steps, Supplier<String> ownObstacle, LongSupplier nowNs) {
    this.service = service;
    this.steps = steps;
    this.ownObstacle = ownObstacle;
    this.nowNs = nowNs;
  }

  void start() {
    thread.start();
  }

  /** Runs a method if this process leads, and otherwise does nothing. */
  Object runIfLeader(MethodInvocation call) throws Throwable {
    Term held;
    synchronized (this) {
      held = term;
      if (held == null || !held.isHeld()) {
        return null;
      }
      runningCalls++;
    }
    try {
      return held.run(call);
    } finally {
      synchronized (this) {
        runningCalls--;
        notifyAll();
      }
    }
  }

  /** Starts no more calls, and resigns once the running ones have returned. */
  synchronized void leave() {
    isLeaving = true;
    if (term != null) {
      term.handOver(obstacle());
    }
    notifyAll();
  }

  /** Waits a little for the resignation. If a call still runs, the lease is left to expire. */
  synchronized void close() throws InterruptedException {
    leave();
    long endNs = System.nanoTime() + Duration.ofMillis(CLOSE_MS).toNanos();
    while (isEngaged && System.nanoTime() - endNs < 0) {
      wait(TICK_MS);
    }
    if (isEngaged) {
      LOG.warn(service + " gets a new leader only when this one's lease ends");
    }
    thread.interrupt();
  }

  private synchronized boolean isLeaving() {
    return isLeaving;
  }

  private synchronized String obstacle() {
    return isLeaving ? "it is stopping" : ownObstacle.get();
  }

  private void keep() {
    try {
      while (!isLeaving()) {
        try {
          campaign();
        } catch (IOException e) {
          onFailure(e);
        } finally {
          disengage();
        }
        Thread.sleep(RETRY_MS);
      }
    } catch (InterruptedException closed) {
      Thread.currentThread().interrupt();
    }
  }

  private void campaign() throws IOException, InterruptedException {
    boolean isVacant = false;
    while (!isVacant && !isLeaving()) {
      isVacant = steps.send("wait", null, LONG_STEP).flag("is_vacant");
    }
    String obstacle = engage();
    if (obstacle.isEmpty()) {
      long sentNs = nowNs.getAsLong();
      Json response = steps.send("acquire", null, LONG_STEP);
      obstacle = response.text("obstacle");
      if (response.number("valid_ms") > 0) {
        Term elected = new Term((long) response.number("token"), response.text("lease"), nowNs);
        elected.extend(sentNs, response);
        serve(elected);
      }
    }
    if (!obstacle.isEmpty() && !isLeaving()) {
      warnOnce(obstacle, "this process does not lead " + service + ", because " + obstacle);
    }
  }

  /** Returns an empty text if the process may now try to become the leader. */
  private synchronized String engage() {
    String obstacle = runningCalls > 0 ? "a method of its last term still runs" : obstacle();
    isEngaged = obstacle.isEmpty();
    return obstacle;
  }

  private synchronized void disengage() {
    term = null;
    isEngaged = false;
    notifyAll();
  }

  /** Renews a term until it is lost, or has been handed over. */
  private void serve(Term elected) throws IOException, InterruptedException {
    logged = "";
    LOG.info("this process leads " + service + ", with the token " + elected.token);
    while (continues(elected)) {
      if (elected.isRenewalDue() && !renew(elected)) {
        LOG.warn("this process has lost the leadership of " + service);
        return;
      }
    }
    LOG.info("this process hands " + service + " over, because " + elected.obstacle());
    steps.send("resign", elected.lease, Duration.ZERO);
  }

  /** Lets calls run for a moment, and returns false once the term can be handed over. */
  private synchronized boolean continues(Term elected) throws InterruptedException {
    elected.handOver(obstacle());
    term = elected;
    if (!elected.obstacle().isEmpty() && runningCalls == 0) {
      return false;
    }
    wait(TICK_MS);
    return true;
  }

  /** Returns false if the term has certainly ended. */
  private boolean renew(Term elected) throws InterruptedException {
    long sentNs = nowNs.getAsLong();
    try {
      Json response = steps.send("renew", elected.lease, Duration.ZERO);
      elected.extend(sentNs, response);
      logged = "";
      return response.number("valid_ms") > 0;
    } catch (IOException e) {
      onFailure(e);
      Thread.sleep(RETRY_MS / 4);
      return true;
    }
  }

  private void onFailure(IOException failure) {
    if (!thread.isInterrupted()) {
      String text = "the election of " + service + " has failed, and goes on: ";
      warnOnce(failure.getClass().getName(), text + failure.getMessage());
    }
  }

  private void warnOnce(String kind, String text) {
    if (!kind.equals(logged)) {
      logged = kind;
      LOG.warn(text);
    }
  }
}
