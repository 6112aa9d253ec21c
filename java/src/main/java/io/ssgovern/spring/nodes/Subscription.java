package io.ssgovern.spring.nodes;

import io.ssgovern.spring.calls.Callee;
import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.limits.SharedLimits;
import io.ssgovern.spring.records.Kind;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.runtime.RealRuntime;
import io.ssgovern.spring.threads.Waits;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.commons.logging.LogFactory;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** One service that this process follows, with the counters that outlive each of its revisions. */
public final class Subscription {
  /** {@link #ready} is done after 5 s. This bound matters only if the starter's timer is stuck. */
  private static final Duration READY_MAX = Duration.ofSeconds(10);

  /** Done once calls stop waiting for the first list, whether or not it has arrived. */
  public final CompletableFuture<Void> ready = new CompletableFuture<>();

  public final String service;
  final boolean isOwn;
  volatile Target target = Target.UNKNOWN;
  volatile boolean hadInstances;

  /** The same name in another case, because Eureka's callers write ORDERS for orders. */
  volatile Subscription respelled;

  volatile String tag = "";
  String fault = "";

  /** The last whole list from a node, on which a delta builds. */
  Json listed = new Json(null);

  private final Follower follower;
  private final SharedLimits shared;
  private final Callee callee;

  /** Null until some code is guarded under this name. */
  private volatile Guard block;

  private volatile boolean isGuarding;

  Subscription(Follower follower, String service, boolean isOwn) {
    this.follower = follower;
    this.service = service;
    this.isOwn = isOwn;
    isGuarding = isOwn;
    shared = new SharedLimits(new Quota(follower, service, isOwn), RealRuntime.INSTANCE);
    callee = new Callee(newGuard(isOwn ? Guard.Place.INCOMING : Guard.Place.OUTGOING));
  }

  /**
   * Blocks until the first list has arrived or is overdue. An interrupt ends the wait, and stays.
   */
  public void awaitReady() {
    try {
      ready.get(READY_MAX.toMillis(), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } catch (ExecutionException | TimeoutException e) {
      onStuck(e);
    }
  }

  /** Completes once the first list has arrived or is overdue, and never on the poll's thread. */
  public Mono<Void> whenReady() {
    return ready.isDone()
        ? Mono.empty()
        : Waits.completionOf(ready)
            .publishOn(Schedulers.boundedElastic())
            .timeout(READY_MAX, Mono.fromRunnable(() -> onStuck(null)));
  }

  private void onStuck(Exception cause) {
    LogFactory.getLog(Subscription.class)
        .error(
            "a call has waited "
                + READY_MAX.getSeconds()
                + " s for the first list of "
                + service
                + ", and goes on without it",
            cause);
    ready.complete(null);
  }

  /** Returns the instances and the rules that are in force now. */
  public Target now() {
    return meant().unexpired();
  }

  /** Returns the state for a call or a request, which must pass the callee's guard. */
  public Callee callee() {
    Subscription meant = meant();
    meant.unexpired();
    if (!meant.isGuarding) {
      meant.isGuarding = true;
      follower.onRulesChanged(meant);
    }
    return meant.callee;
  }

  /** Returns the guard for code that is no call to an instance, such as a query of a database. */
  public Guard block() {
    unexpired();
    return block == null ? addBlock() : block;
  }

  /** Returns the guards of this name. Looking at them puts none into use. */
  public List<Guard> guards() {
    return block == null
        ? Collections.singletonList(callee.guard)
        : Arrays.asList(callee.guard, block);
  }

  /** Returns the keys that the application lacks for the limits which it has begun to apply. */
  public Set<String> missingKeys() {
    Set<String> names = new HashSet<>();
    guards().stream()
        .filter(guard -> isGuarding || guard.place == Guard.Place.BLOCK)
        .forEach(guard -> names.addAll(guard.missingKeys()));
    return names;
  }

  boolean isOnlyBlock() {
    return block != null && !isGuarding;
  }

  /** Returns the ids of the limits and breakers that this process has begun to apply. */
  Set<String> enforcedRules() {
    Set<String> ids = isGuarding ? callee.guard.ruleIds() : new HashSet<>();
    if (block != null) {
      ids.addAll(block.ruleIds());
    }
    return ids;
  }

  void report(long timeMs, Samples samples, Map<Kind, Integer> standing) {
    callee.guard.report(follower.recorder, timeMs, samples);
    callee.addStanding(standing);
    if (block != null) {
      block.report(follower.recorder, timeMs, samples);
    }
  }

  /** The guards change first, so that no call meets the new target with the old limits. */
  synchronized void set(Target next) {
    callee.guard.configure(next.rules);
    if (block != null) {
      block.configure(next.rules);
    }
    callee.list(next);
    target = next;
    hadInstances |= !next.instances.isEmpty();
    follower.onRulesChanged(this);
  }

  private Subscription meant() {
    Subscription other = hadInstances ? null : respelled;
    return other != null && (other.hadInstances || target.rules.switches.isEmpty()) ? other : this;
  }

  private Target unexpired() {
    long endsMs = target.rules.endsMs();
    if (endsMs != Long.MAX_VALUE && System.currentTimeMillis() >= endsMs) {
      synchronized (this) {
        Target later = target.at(System.currentTimeMillis());
        if (later != target) {
          set(later);
        }
      }
    }
    return target;
  }

  private synchronized Guard addBlock() {
    if (block == null) {
      Guard added = newGuard(Guard.Place.BLOCK);
      added.configure(target.rules);
      block = added;
      follower.onRulesChanged(this);
    }
    return block;
  }

  private Guard newGuard(Guard.Place place) {
    return new Guard(
        service,
        place,
        RealRuntime.INSTANCE,
        follower.keys,
        shared::limiter,
        open -> follower.probes.start(callee, open));
  }
}
