package io.ssgovern.spring.records;

import io.ssgovern.spring.rules.Refusal;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;

/** What a served request and a sent call have in common: one count, and perhaps one span. */
abstract class RecordedCall {
  private static final int SERVER = 2;
  static final int CLIENT = 3;

  /** Null if this call is not recorded. */
  final Recorder recorder;

  final Trace span;
  double startedS;
  String address = "";
  String version = "";
  int attempts;

  private final AtomicBoolean isEnded = new AtomicBoolean();
  private Kind kind;
  private double durationS;
  private int status;
  private String error;
  private Refusal refusal;
  private volatile boolean isMarked;

  RecordedCall(Recorder recorder, Trace span) {
    this.recorder = recorder;
    this.span = span;
    startedS = recorder == null ? 0 : recorder.runtime.nowS();
  }

  /** Notes whether the service has marked the response as failed. */
  public final void setMarked(boolean marked) {
    isMarked = marked && recorder != null;
  }

  /** Returns the class of a status, with the mark. */
  final int classOf(int code, int otherwise) {
    int plain = Kind.classOf(code, otherwise);
    return isMarked && plain >= 1 && plain <= 4 ? plain + Kind.MARKED : plain;
  }

  /** Returns true once, and never for a call that is not recorded. */
  final boolean beginsToEnd() {
    return recorder != null && !isEnded.getAndSet(true);
  }

  /** Counts the call, and returns why its span is kept, or null. */
  final String count(Kind counted, int code, String failure, Refusal why) {
    kind = counted;
    status = code;
    error = failure;
    refusal = why;
    durationS = recorder.runtime.nowS() - startedS;
    recorder.counts.add(kind, durationS);
    int outcome = kind.statusClass;
    if (span.isChosen) {
      return "sampled";
    } else if (outcome == Kind.NO_ANSWER
        || outcome == Kind.ABANDONED
        || outcome == 5
        || outcome > Kind.MARKED) {
      return "error";
    }
    return recorder.counts.isSlow(kind, durationS) ? "slow" : null;
  }

  /** Queues the span of a call that has been counted. */
  final void keep(String reason) {
    Backlog backlog = "sampled".equals(reason) ? recorder.outbox.sampled : recorder.outbox.notable;
    if (span.isExported || !backlog.admits()) {
      return;
    }
    Map<String, Object> attributes = new LinkedHashMap<>();
    attributes.put("http.request.method", kind.method);
    attributes.put("http.response.status_code", status == 0 || kind.method.isEmpty() ? "" : status);
    attributes.put("error.type", refusal != null ? refusal.kind : errorType());
    attributes.put("network.peer.address", address);
    attributes.put("service.version", version);
    attributes.put("ssg.rule", refusal == null ? "" : refusal.rule);
    attributes.put("ssg.attempts", attempts > 1 ? attempts : "");
    attributes.put("ssg.kept", reason);
    boolean isServed = kind.part == Kind.Part.SERVED;
    int statements = isServed ? span.statements().count() : 0;
    attributes.put("ssg.statements", statements > 0 ? statements : "");
    int outcome = kind.statusClass;
    double agoS = recorder.runtime.nowS() - startedS;
    Proto encoded =
        span.writeParent(span.writeIds(new Proto(), 1), 3)
            .text(4, (kind.method + " " + kind.route).trim())
            .number(5, isServed ? SERVER : CLIENT)
            .number(6, recorder.wallUs.getAsLong() - Math.round(agoS * 1e6))
            .number(7, Math.round(durationS * 1e6))
            .flag(8, (outcome == Kind.NO_ANSWER || outcome >= 5) && !kind.isTurnedAway())
            .text(9, kind.peer)
            .text(10, kind.route)
            .text(11, kind.lane)
            .texts(12, attributes);
    backlog.add(10, encoded);
  }

  private String errorType() {
    if (error == null && kind.statusClass > Kind.MARKED) {
      return "marked";
    }
    return error == null && kind.statusClass == Kind.ABANDONED ? "cancelled" : error;
  }
}
