package io.ssgovern.spring.limits;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Blake2b;
import io.ssgovern.spring.rules.LimitRule;
import io.ssgovern.spring.runtime.CallRuntime;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * The limits of one service that this process shares with others, at the callee or at the caller.
 * Mirrors {@code calls/limiters/shared_limits.py}.
 *
 * <p>A limit of at least 100 calls a second without {@code by} is divided into shares. The primary
 * counts any other limit call by call, and such a call waits briefly for its decision.
 *
 * <p>Invariants: a caller's thread never does I/O here. Limits that see no calls send nothing.
 */
public final class SharedLimits {
  private static final double DIVIDED_PER_S = 100;
  private static final double REPORT_S = 0.1;

  /** Longer than the SDK's wait, because the request passes through a node's HTTP port. */
  private static final double ASK_S = 0.05;

  /** After this long without an answer, calls stop waiting for the primary. */
  private static final double SILENT_S = 0.2;

  private static final double REJECTED_S = 5;
  private static final int BATCH_MAX = 256;

  /** The way to the primary, and the threads that wait for it. */
  public interface Primary {
    /** Sends a request of {@code shareLimits}. Returns null if there is no answer. */
    Json ask(List<Object> reports, List<Object> takes) throws RefusedException;

    /** Runs a task, which may block, in another thread. */
    void later(double delayS, Runnable task);
  }

  /** The nodes reject the requests, which an immediate retry would not change. */
  public static final class RefusedException extends Exception {
    private static final long serialVersionUID = 1;
  }

  /** A call that waits for the primary's decision. */
  private static final class Pending {
    CounterEstimates estimates;
    String counter;
    Object request;
    Ticket ticket;
    Ticket alone;
    double deadlineS;
    boolean isDecided;
  }

  private final Primary primary;
  private final CallRuntime runtime;
  private final Map<String, ShareBucket> active = new LinkedHashMap<>();
  private final List<Pending> unsent = new ArrayList<>();
  private boolean isReporting;
  private boolean isAsking;
  private double silentFromS = Double.POSITIVE_INFINITY;
  private double pausedUntilS = Double.NEGATIVE_INFINITY;

  public SharedLimits(Primary primary, CallRuntime runtime) {
    this.primary = primary;
    this.runtime = runtime;
  }

  /** Returns the limiter of a shared rule. */
  public Limiter limiter(LimitRule rule) {
    return new Shared(rule);
  }

  /** Exactly one of its three states is set. Which one depends only on the rule. */
  private final class Shared implements Limiter {
    private final String name;
    private final byte[] salt;
    private RateLimiter closed;
    private ShareBucket share;
    private CounterEstimates estimates;

    Shared(LimitRule rule) {
      name = Blake2b.hex(rule.id, new byte[0]);
      salt = Blake2b.digest(rule.id, 16, new byte[0]);
      configure(rule, 0);
    }

    @Override
    public Ticket take(String key, double nowS) {
      synchronized (SharedLimits.this) {
        if (closed != null) {
          return closed.take(key, nowS);
        } else if (share == null) {
          // A key may be a credential, so only its digest is sent.
          return count(estimates, Blake2b.hex(key, salt));
        } else if (!share.isActive) {
          activate(name, share);
        }
        // Read under the lock, because the bucket's time must never go back.
        return share.take(runtime.nowS());
      }
    }

    /** A call that the primary has counted stays counted. */
    @Override
    public void refund(String key) {
      synchronized (SharedLimits.this) {
        if (share != null) {
          share.refund();
        }
      }
    }

    @Override
    public void configure(LimitRule rule, double nowS) {
      boolean isDivided = rule.by.isEmpty() && rule.calls >= DIVIDED_PER_S * rule.perS;
      boolean isCounted = rule.calls > 0 && !isDivided;
      synchronized (SharedLimits.this) {
        closed = rule.calls == 0 ? new RateLimiter(rule) : null;
        share = !isDivided ? null : share == null ? new ShareBucket(rule) : share;
        estimates = !isCounted ? null : estimates == null ? new CounterEstimates(rule) : estimates;
        if (isDivided) {
          share.configure(rule);
        } else if (isCounted) {
          estimates.configure(rule);
        }
      }
    }
  }

  private Json request(List<Object> reports, List<Object> takes) {
    try {
      return primary.ask(reports, takes);
    } catch (RefusedException logged) {
      synchronized (this) {
        pausedUntilS = runtime.nowS() + REJECTED_S;
      }
      return null;
    }
  }

  private void activate(String name, ShareBucket bucket) {
    active.put(name, bucket);
    if (!isReporting) {
      isReporting = true;
      primary.later(0, this::report);
    }
  }

  /** Reports the demand for each active limit, applies the shares, and schedules its next run. */
  private void report() {
    List<ShareBucket> buckets = new ArrayList<>();
    List<Object> reports = new ArrayList<>();
    List<Boolean> leaving = new ArrayList<>();
    double sentS;
    synchronized (this) {
      sentS = runtime.nowS();
      active.values().removeIf(limiter -> !limiter.isActive);
      isReporting = !active.isEmpty();
      if (!isReporting) {
        return;
      }
      active.forEach(
          (name, bucket) -> {
            Map<String, Object> report = bucket.report(sentS);
            report.put("limit", name);
            reports.add(report);
            buckets.add(bucket);
            leaving.add(!bucket.isActive);
          });
    }
    for (int start = 0; start < reports.size(); start += BATCH_MAX) {
      int end = Math.min(reports.size(), start + BATCH_MAX);
      Json answer = request(reports.subList(start, end), Collections.emptyList());
      applyGrants(answer, buckets.subList(start, end), leaving.subList(start, end), sentS);
    }
    synchronized (this) {
      primary.later(Math.max(sentS + REPORT_S, pausedUntilS) - runtime.nowS(), this::report);
    }
  }

  private synchronized void applyGrants(
      Json answer, List<ShareBucket> buckets, List<Boolean> leaving, double sentS) {
    List<Json> grants = listed(answer, "grants");
    double nowS = runtime.nowS();
    for (int index = 0; index < buckets.size(); index++) {
      Json grant = index < grants.size() ? grants.get(index) : null;
      if (grant != null && leaving.get(index)) {
        buckets.get(index).onLeft();
      } else if (grant != null && grant.number("holders") > 0) {
        buckets.get(index).onGrant(grant, sentS, nowS);
      } else {
        buckets.get(index).onFailure(nowS < pausedUntilS);
      }
    }
  }

  private Ticket count(CounterEstimates estimates, String counter) {
    double nowS = runtime.nowS();
    CounterEstimates.Estimate estimate = estimates.of(counter, nowS);
    boolean isPaused = nowS < pausedUntilS;
    boolean isSilent = nowS >= silentFromS;
    if (isSilent && !isPaused) {
      // An empty request shows whether the primary answers again.
      startAsking();
    }
    Ticket rejection = isSilent ? null : estimates.certainRejection(estimate);
    if (rejection != null) {
      return rejection;
    } else if (isSilent || isPaused || unsent.size() >= BATCH_MAX) {
      Ticket alone = estimates.takeAlone(estimate);
      estimate.taken += admits(alone) ? 1 : 0;
      return alone;
    }
    Pending call = new Pending();
    call.estimates = estimates;
    call.counter = counter;
    call.request = takeRequest(estimates.bucket, counter, estimate);
    estimate.taken = 0;
    call.alone = estimates.takeAlone(estimate);
    call.ticket = Ticket.undecided(ASK_S + estimates.bucket.waitS, admits(call.alone));
    call.deadlineS = nowS + ASK_S;
    unsent.add(call);
    silentFromS = Math.min(silentFromS, nowS + SILENT_S);
    if (estimates.bucket.waitS > 0) {
      // The ticket's own time is then longer than a call waits for the primary.
      primary.later(ASK_S, () -> decide(call, call.alone));
    }
    startAsking();
    return call.ticket;
  }

  /** With this request, a primary that has lost the counter can create it again. */
  private static Object takeRequest(
      Bucket bucket, String counter, CounterEstimates.Estimate known) {
    return Json.object(
        "counter", counter,
        "calls_per_s", bucket.callsPerS,
        "burst", bucket.burst,
        "wait_s", bucket.waitS,
        "used", known.taken > 0 ? known.usedAlone : known.used,
        "asked", known.asked,
        "share", known.share,
        "taken", Math.min(known.taken, (long) Math.ceil(bucket.burst)));
  }

  private void startAsking() {
    if (!isAsking) {
      isAsking = true;
      primary.later(0, this::ask);
    }
  }

  /** Sends the waiting calls in one request. Calls that arrive meanwhile form the next one. */
  private void ask() {
    List<Pending> batch;
    synchronized (this) {
      batch = new ArrayList<>(unsent);
      unsent.clear();
    }
    List<Object> takes = batch.stream().map(take -> take.request).collect(Collectors.toList());
    Json answer = request(Collections.emptyList(), takes);
    List<Json> decisions = listed(answer, "decisions");
    synchronized (this) {
      double nowS = runtime.nowS();
      for (int index = 0; index < batch.size(); index++) {
        onAnswer(batch.get(index), index < decisions.size() ? decisions.get(index) : null, nowS);
      }
      double patienceS = unsent.isEmpty() ? Double.POSITIVE_INFINITY : SILENT_S;
      silentFromS = answer == null ? Double.NEGATIVE_INFINITY : nowS + patienceS;
      if (answer == null) {
        unsent.forEach(take -> decide(take, take.alone));
        unsent.clear();
        // Without a pause, every call would send an empty request to a node that is down.
        pausedUntilS = Math.max(pausedUntilS, nowS + REPORT_S);
      }
      isAsking = false;
      if (!unsent.isEmpty()) {
        startAsking();
      }
    }
  }

  private void onAnswer(Pending call, Json answer, double nowS) {
    boolean isLate = nowS >= call.deadlineS;
    if (answer != null) {
      call.estimates.onAnswer(call.counter, answer, nowS, isLate);
    }
    if (answer == null || isLate) {
      decide(call, call.alone);
    } else if (answer.flag("admitted")) {
      decide(call, call.estimates.admission(answer.number("used")));
    } else {
      decide(call, Ticket.rejection(0));
    }
  }

  private synchronized void decide(Pending call, Ticket decision) {
    if (call.isDecided) {
      return;
    }
    call.isDecided = true;
    if (decision == null || decision.isRejection) {
      call.ticket.settle(decision == null);
    } else {
      call.ticket.isGranted = true;
      primary.later(decision.waitS, () -> call.ticket.settle(true));
    }
  }

  private static boolean admits(Ticket decision) {
    return decision == null || !decision.isRejection;
  }

  private static List<Json> listed(Json answer, String name) {
    return answer == null ? Collections.emptyList() : answer.get(name).list(json -> json);
  }
}
