package io.ssgovern.spring.records;

import io.ssgovern.spring.rules.Refusal;
import java.util.function.BiConsumer;

/** The record of one outgoing call. Its attempts follow each other. Only its first end counts. */
public final class SentCall extends RecordedCall {
  /** For a call that is not recorded. */
  public static final SentCall NONE = new SentCall(null, null, null, "", "", "", "");

  /** The span of the request that has caused this call, or null. */
  private final Trace parent;

  private final String callee;
  private final String method;
  private final String route;
  private final String lane;

  /** The span that the callee continues. Null if the starter writes no header. */
  Trace passed;

  SentCall(
      Recorder recorder,
      Trace span,
      Trace parent,
      String callee,
      String method,
      String route,
      String lane) {
    super(recorder, span);
    this.parent = parent;
    this.callee = callee;
    this.method = method;
    this.route = route;
    this.lane = lane;
  }

  /** Passes the headers of the trace to a function that sets them. */
  public void writeHeaders(BiConsumer<String, String> set) {
    if (passed != null) {
      set.accept("traceparent", passed.header());
      if (!passed.state.isEmpty()) {
        set.accept("tracestate", passed.state);
      }
    }
  }

  /** Notes where the next attempt goes. */
  public void sentTo(String instanceAddress, String instanceVersion) {
    if (recorder != null) {
      attempts++;
      address = instanceAddress;
      version = instanceVersion;
    }
  }

  /** Counts the last attempt against its instance. The outcome is as for {@link #end}. */
  public void attempted(
      String instance, int status, String error, double durationS, boolean isRetried) {
    if (recorder == null) {
      return;
    }
    int outcome = classOf(status, error);
    recorder.counts.add(
        new Kind(Kind.Part.ATTEMPTS, callee, instance, version, outcome), durationS);
    if (isRetried) {
      recorder.counts.add(kindOf(Kind.Part.RETRIED, outcome), durationS);
    }
  }

  /**
   * Counts the call. With neither a status nor an error nor a refusal, its caller has cancelled it.
   *
   * @param error connect, timeout or reset if there was no response, and otherwise null
   * @param refusal why a rule has answered the call or has not let it leave, or null
   */
  public void end(int status, String error, Refusal refusal) {
    if (!beginsToEnd()) {
      return;
    }
    int outcome = refusal == null ? classOf(status, error) : classOf(refusal);
    String reason = count(kindOf(Kind.Part.SENT, outcome), status, error, refusal);
    if (parent != null) {
      parent.note(this, reason != null);
    }
    if (reason != null) {
      keep(reason);
    }
  }

  private Kind kindOf(Kind.Part part, int outcome) {
    return new Kind(part, callee, route, method, outcome, lane, version);
  }

  private int classOf(int status, String error) {
    return classOf(status, error == null ? Kind.ABANDONED : Kind.NO_ANSWER);
  }

  private static int classOf(Refusal refusal) {
    if ("deadline".equals(refusal.kind) || "empty".equals(refusal.kind)) {
      return Kind.NO_ANSWER;
    } else if ("limit".equals(refusal.kind)) {
      return Kind.LIMITED;
    }
    return "switch".equals(refusal.kind) ? Kind.SWITCHED : Kind.REFUSED;
  }
}
