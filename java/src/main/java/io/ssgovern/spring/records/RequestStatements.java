package io.ssgovern.spring.records;

import java.util.ArrayList;
import java.util.List;

/**
 * The calls to databases that one request has made, of which a bounded number become spans.
 *
 * <p>Safe for any thread. A call may end after its request, because Lettuce releases the caller
 * before it notifies its listeners.
 */
final class RequestStatements {
  private static final int ORDINARY_MAX = 100;
  private static final int NOTABLE_MAX = 20;

  private final List<Statements.Call> held = new ArrayList<>();
  private int count;
  private int ordinary;
  private int notable;

  /** Why the ordinary calls become spans; null while they do not. */
  private String reason;

  /** Queues the span of the request, if that has ended without one. */
  private Runnable keepRequest;

  RequestStatements(boolean isSampled) {
    reason = isSampled ? "sampled" : null;
  }

  synchronized int count() {
    return count;
  }

  /** Returns whether a failed, slow or new statement may have a span. If so, it is counted. */
  synchronized boolean admitsNotable() {
    if (notable >= NOTABLE_MAX) {
      return false;
    }
    count++;
    notable++;
    if (keepRequest != null) {
      keepAll(keepRequest);
    }
    return true;
  }

  synchronized void addOrdinary(Statements.Call call) {
    count++;
    if (ordinary++ >= ORDINARY_MAX) {
      ordinary = ORDINARY_MAX;
    } else if (reason == null) {
      held.add(call);
    } else {
      call.keep(reason);
    }
  }

  /** Queues the request's span and the held calls if either is wanted, now or later. */
  synchronized void end(boolean isKept, Runnable keepOwn) {
    if (isKept || notable > 0) {
      keepAll(keepOwn);
    } else {
      keepRequest = keepOwn;
    }
  }

  private void keepAll(Runnable keepOwn) {
    keepRequest = null;
    reason = reason == null ? "related" : reason;
    held.forEach(call -> call.keep(reason));
    held.clear();
    keepOwn.run();
  }
}
