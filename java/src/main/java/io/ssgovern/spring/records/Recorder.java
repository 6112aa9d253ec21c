package io.ssgovern.spring.records;

import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.runtime.CallRuntime;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongSupplier;
import java.util.function.Supplier;

/**
 * Starts the record of each call, and decides which traces are sampled. It records nothing until it
 * is configured.
 *
 * <p>No I/O. Safe for any thread, except for the methods that end an interval.
 */
public final class Recorder {
  /** The traces that are always sampled at the start. Each interval has one more. */
  private static final int FIRST_TRACES = 5;

  private static final int CALLER_CHARS_MAX = 512;

  public final Outbox outbox = new Outbox();
  public final Lines lines = new Lines(this);
  public final Statements statements;

  /** Returns the {@code traceparent} of a tracing library's span in this thread, or null. */
  public volatile Supplier<String> foreignSpan = () -> null;

  /** Whether that library's sampled spans reach a collector, and not only Zipkin, for example. */
  public volatile boolean isForeignExported = true;

  /** Whether Micrometer Tracing sends its spans to a collector. */
  public volatile boolean hasExporter;

  /** Whether OpenTelemetry's agent writes the headers of the trace. */
  public volatile boolean hasAgent;

  final CallRuntime runtime;
  final LongSupplier wallUs;
  final Counts counts = new Counts();

  private final String version;
  private final CallSamples callSamples;
  private final AtomicInteger tracesDue = new AtomicInteger(FIRST_TRACES);
  private volatile boolean isOn;
  private volatile double share;

  /** Takes the service and the version of this process. */
  public Recorder(CallRuntime runtime, LongSupplier wallUs, String service, String version) {
    callSamples = new CallSamples(service);
    statements = new Statements(this, service);
    this.runtime = runtime;
    this.wallUs = wallUs;
    this.version = version;
  }

  /** Applies settings from the next call on. */
  public void configure(boolean isEnabled, double traceShare) {
    share = traceShare;
    isOn = isEnabled;
  }

  public boolean isOn() {
    return isOn;
  }

  /** Starts the record of a request, which is its caller's attempt of that number. */
  public ServedCall serve(Facts.Message request, String lane, int attempt) {
    if (!isOn) {
      return ServedCall.NONE;
    }
    String header = request.header("traceparent");
    Trace sender = header == null ? null : Trace.parse(header, request.header("tracestate"));
    Trace span = foreign();
    if (span == null) {
      span = sender == null ? root() : sender.child();
    } else if (sender != null) {
      span.adopt(sender);
    } else if (!isForeignExported) {
      span.isChosen |= isDue();
    }
    span.came = header;
    ServedCall call = new ServedCall(this, span, request, callerOf(request), lane);
    call.version = version;
    call.attempts = attempt;
    return call;
  }

  /**
   * Starts the record of a call to a service.
   *
   * @param served the span of the request that causes it, or null
   * @param route the template of its path, or an empty text to guess one
   */
  public SentCall send(Trace served, String callee, Facts.Message call, String route, String lane) {
    if (!isOn) {
      return SentCall.NONE;
    }
    // A gateway forwards its request's header, and does not mean to name a parent by it.
    String own = call.header("traceparent");
    Trace named = own == null || served != null && own.equals(served.came) ? null : foreign(own);
    Trace parent = served != null && served.isForeign ? null : foreign();
    parent = parent == null ? served : parent;
    Trace span = named != null ? named : parent == null ? root() : parent.child();
    if (named != null && served != null) {
      named.adopt(served);
    }
    String template = route.isEmpty() ? Routes.guess(call.path) : route;
    SentCall sent = new SentCall(this, span, served, callee, call.method, template, lane);
    if (named == null && !hasAgent) {
      // A library's store does not have our span, so the callee continues the library's own.
      sent.passed = span.isForeign && span.isSampled() ? parent : span;
    }
    return sent;
  }

  /** Returns the record of a call to a fixed address, which has got no header and has no route. */
  public SentCall sendOutside(Trace served, URI url, String method, String lane, double startedS) {
    if (!isOn) {
      return SentCall.NONE;
    }
    Trace span = served == null ? Trace.root(false) : served.child();
    SentCall sent = new SentCall(this, span, served, Routes.hostOf(url), method, "", lane);
    sent.startedS = startedS;
    return sent;
  }

  /**
   * Moves the calls of an interval into the outbox.
   *
   * @param standing the called instances that are ejected, or at which that many calls wait
   * @param samples has those of the rules' state, and receives those of the calls
   */
  public void endInterval(
      long timeMs, double periodS, Map<Kind, Integer> standing, Samples samples) {
    Map<Kind, Histogram> drained = counts.drain();
    callSamples.add(drained, periodS, samples);
    standing.forEach(
        (kind, count) -> {
          if (kind.part == Kind.Part.EJECTED
              || drained.keySet().stream().noneMatch(other -> other.endsAttemptsOf(kind))) {
            drained.computeIfAbsent(kind, any -> new Histogram()).add(0, count);
          }
        });
    outbox.addCalls(timeMs, drained);
    statements.forgetUnused();
    tracesDue.accumulateAndGet(1, Math::max);
  }

  /** Queues the samples of one moment. */
  public void addSamples(long timeMs, Samples samples) {
    samples.encoded().forEach(sample -> outbox.samples.add(12, sample.number(1, timeMs)));
  }

  /** Queues what a rule has decided. {@code callee} is empty for a rule of this service. */
  public void addRule(long timeMs, String callee, String rule, long passed, long refused) {
    Proto counted = new Proto().number(1, timeMs).text(2, callee).text(3, "sdk").text(4, rule);
    outbox.samples.add(20, counted.number(5, passed).number(6, refused));
  }

  /** Returns the span of a tracing library in this thread, or null. */
  Trace foreign() {
    return foreign(foreignSpan.get());
  }

  private Trace foreign(String header) {
    Trace found = Trace.parse(header, null);
    if (found != null) {
      found.isForeign = true;
      found.isExported = isForeignExported && found.isSampled();
      // By the trace's id, so that every service chooses the same traces.
      found.isChosen = !isForeignExported && found.point() < share;
    }
    return found;
  }

  private Trace root() {
    return Trace.root(isDue() || runtime.random() < share);
  }

  /** Whether a new trace is one of those that even a quiet service has. */
  private boolean isDue() {
    return share > 0 && tracesDue.get() > 0 && tracesDue.getAndDecrement() > 0;
  }

  private static String callerOf(Facts.Message request) {
    String header = request.header("ssg-caller");
    String name = header == null || header.length() > CALLER_CHARS_MAX ? "" : Facts.unquote(header);
    return name.isEmpty() || name.chars().anyMatch(Character::isISOControl) ? "" : name;
  }
}
