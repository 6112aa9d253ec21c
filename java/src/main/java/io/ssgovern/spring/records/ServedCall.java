package io.ssgovern.spring.records;

import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;

/** The record of one incoming request. Safe for any thread. Only its first end counts. */
public final class ServedCall extends RecordedCall {
  /** For a request that is not recorded. */
  public static final ServedCall NONE = new ServedCall(null, null, Facts.Message.NONE, "", "");

  private final Facts.Message request;
  private final String caller;
  private final String lane;

  ServedCall(Recorder recorder, Trace span, Facts.Message request, String caller, String lane) {
    super(recorder, span);
    this.request = request;
    this.caller = caller;
    this.lane = lane;
    address = request.ip;
  }

  /** Returns the span under which the request's calls are made, or null. */
  public Trace span() {
    return span;
  }

  /**
   * Counts the request.
   *
   * @param status 0 if the caller has left before the response began
   * @param route the template of the handler's path, or null if none has matched
   * @param refusal why a limit has rejected the request, or null
   * @param thrown what the handler has thrown, or null
   */
  public void end(int status, String route, Refusal refusal, Throwable thrown) {
    if (!beginsToEnd()) {
      return;
    }
    String named = route;
    if (route == null) {
      // Scanners send arbitrary paths.
      named = status == 404 ? Kind.OTHER : Routes.guess(request.path);
    }
    int outcome = refusal != null ? Kind.REFUSED : classOf(status, Kind.ABANDONED);
    Kind kind = new Kind(Kind.Part.SERVED, caller, named, request.method, outcome, lane, version);
    String reason = count(kind, status, thrown == null ? null : typeOf(thrown), refusal);
    span.statements()
        .end(
            reason != null || span.hasKeptCall(),
            () -> {
              span.takeRelated().forEach(call -> call.keep("related"));
              keep(reason == null ? "related" : reason);
            });
  }

  /** Links the line that the server logs for an exception, after the request, to the request. */
  public void raised(Throwable thrown) {
    if (recorder != null) {
      recorder.lines.noteOrigin(thrown, span, lane);
    }
  }

  private static String typeOf(Throwable thrown) {
    boolean isWrapper = thrown.getClass().getName().endsWith("ServletException");
    return (isWrapper && thrown.getCause() != null ? thrown.getCause() : thrown)
        .getClass()
        .getName();
  }
}
