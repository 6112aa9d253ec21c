package io.ssgovern.spring.records;

import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/**
 * Queues copies of the application's log lines, with their trace and lane. A copy has no message,
 * exception or field that one of the application's appenders hides. Mirrors the SDK's {@code
 * telemetry/logs.py}.
 *
 * <p>No I/O. Safe for any thread.
 */
public final class Lines {
  /** OpenTelemetry's severities. */
  public static final int DEBUG = 5;

  public static final int INFO = 9;
  public static final int WARNING = 13;
  public static final int ERROR = 17;
  public static final int FATAL = 21;
  public static final int OFF = Integer.MAX_VALUE;

  private static final int VALUE_CHARS_MAX = 8 << 10;
  private static final int MESSAGE_CHARS_MAX = 512;
  private static final int CAUSES_MAX = 8;
  private static final int EXTRAS_MAX = 32;

  /** The reporter's own loggers, and those that write a password or an access key. */
  private static final Pattern LEFT_OUT =
      Pattern.compile(
          "io[.]ssgovern[.]spring[.]reporting|com[.]alibaba[.]nacos[.]"
              + "|.*UserDetailsServiceAutoConfiguration");

  /** The request in which a line was written. */
  public static final class Origin {
    final Trace span;
    final String lane;

    /** The span may be null. */
    public Origin(Trace span, String lane) {
      this.span = span;
      this.lane = lane;
    }
  }

  private final Recorder recorder;
  private final Map<Throwable, Origin> raised = Collections.synchronizedMap(new WeakHashMap<>());
  private volatile int level = OFF;
  private volatile double share = 1;
  private volatile String token = "";

  Lines(Recorder recorder) {
    this.recorder = recorder;
  }

  /** Copies lines from a severity up, and a share of those below errors, without the token. */
  public void configure(int lowest, double lineShare, String secret) {
    level = lowest;
    share = lineShare;
    token = secret;
  }

  /** Whether a line is worth passing to {@link #add}. */
  public boolean wants(int severity, String logger) {
    return severity >= level && !LEFT_OUT.matcher(logger).lookingAt();
  }

  /** Queues a line. {@code thrown} may be null, and {@code extras} are those of the MDC. */
  public void add(
      Origin ofThread,
      int severity,
      String logger,
      Supplier<String> message,
      Throwable thrown,
      Map<String, String> extras,
      Supplier<WrittenLine> ofAppenders) {
    Origin origin = ofThread.span == null && thrown != null ? raised.get(thrown) : null;
    origin = origin == null ? ofThread : origin;
    Trace span = origin.span == null ? recorder.foreign() : origin.span;
    boolean isLeftOut =
        severity < ERROR
            && (span == null || !span.isChosen)
            && (span == null ? recorder.runtime.random() : span.point()) >= share;
    if (isLeftOut) {
      return;
    }
    WrittenLine written = ofAppenders.get();
    if (!written.isAccepted() || !recorder.outbox.lines.admits()) {
      return;
    }
    Map<String, String> attributes = new LinkedHashMap<>();
    extras.entrySet().stream()
        .filter(field -> field.getKey() != null && field.getValue() != null)
        .limit(EXTRAS_MAX)
        .filter(field -> written.showsField(field.getKey(), field.getValue()))
        .forEach(
            field -> attributes.put(field.getKey(), text(field.getValue(), MESSAGE_CHARS_MAX)));
    attributes.put("logger", logger);
    attributes.put("thread.name", Thread.currentThread().getName());
    List<String> parts = new ArrayList<>();
    causesOf(thrown).forEach(cause -> parts.add(headOf(cause)));
    if (thrown != null) {
      attributes.put("exception.type", thrown.getClass().getName());
    }
    if (thrown != null && parts.stream().allMatch(written::shows)) {
      attributes.put("exception.message", text(thrown.getMessage(), VALUE_CHARS_MAX));
      attributes.put("exception.stacktrace", stackTraceOf(thrown));
    }
    parts.add(0, String.valueOf(message.get()));
    Proto line = new Proto().number(1, recorder.wallUs.getAsLong()).number(2, severity);
    line.text(3, text(written.body(parts), VALUE_CHARS_MAX))
        .text(6, origin.lane)
        .texts(7, attributes);
    recorder.outbox.lines.add(11, span == null ? line : span.writeIds(line, 4));
  }

  /** Servers log either an exception or one of its causes. */
  void noteOrigin(Throwable thrown, Trace span, String lane) {
    causesOf(thrown).forEach(cause -> raised.put(cause, new Origin(span, lane)));
  }

  /** Each cause gets an equal part of the room, so that the root cause is never cut off. */
  private String stackTraceOf(Throwable thrown) {
    List<Throwable> causes = causesOf(thrown);
    StringBuilder all = new StringBuilder();
    for (int index = 0; index < causes.size(); index++) {
      final int end = (index + 1) * (VALUE_CHARS_MAX - MESSAGE_CHARS_MAX) / causes.size();
      all.append(index == 0 ? "" : "\nCaused by: ");
      all.append(text(headOf(causes.get(index)), MESSAGE_CHARS_MAX));
      StackTraceElement[] frames = causes.get(index).getStackTrace();
      int shown = 0;
      for (; shown < frames.length && all.length() < end; shown++) {
        all.append("\n\tat ").append(frames[shown]);
      }
      all.append(shown < frames.length ? "\n\t... " + (frames.length - shown) + " more" : "");
    }
    return all.toString();
  }

  /** As Logback and Log4j write it, which do not call {@code toString}. */
  private static String headOf(Throwable thrown) {
    String message = thrown.getMessage();
    return thrown.getClass().getName() + (message == null ? "" : ": " + message);
  }

  private static List<Throwable> causesOf(Throwable thrown) {
    List<Throwable> causes = new ArrayList<>();
    for (Throwable each = thrown; each != null && !causes.contains(each); each = each.getCause()) {
      causes.add(each);
    }
    while (causes.size() > CAUSES_MAX) {
      causes.remove(CAUSES_MAX / 2);
    }
    return causes;
  }

  private String text(String value, int charsMax) {
    String secret = token;
    String whole = value == null ? "" : secret.isEmpty() ? value : value.replace(secret, "***");
    return whole.length() > charsMax ? whole.substring(0, charsMax - 1) + "…" : whole;
  }
}
