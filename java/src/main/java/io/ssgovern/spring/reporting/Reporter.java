package io.ssgovern.spring.reporting;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.records.Proto;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.runtime.RealRuntime;
import io.ssgovern.spring.tracing.MicrometerSpans;
import io.ssgovern.spring.tracing.TracingAgent;
import java.nio.file.Paths;
import java.util.DoubleSummaryStatistics;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.context.event.ApplicationStartedEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.util.ClassUtils;

/**
 * The thread that reports this process. Mirrors the SDK's {@code telemetry/reporter.py}.
 *
 * <p>Invariants: no thread of the application waits for it, except for up to a second at the start
 * and two at the end. It sends nothing before the process knows its port, so that the process has
 * one name.
 */
final class Reporter implements ApplicationListener<ApplicationEvent>, AutoCloseable {
  private static final Log LOG = LogFactory.getLog(Reporter.class);
  private static final double TICK_S = 1;
  private static final long FIRST_SETTINGS_MS = 1_000;
  private static final long FLUSH_MS = 2_000;

  /**
   * The share of an interval by which a report may be late, or all processes would send at once.
   */
  private static final double SPREAD = 0.1;

  private final ApplicationContext context;
  private final Nodes nodes;
  private final Follower follower;
  private final Registrar registrar;
  private final Recorder recorder;
  private final String namespace;
  private final ReportSettings own;
  private final CountDownLatch closed = new CountDownLatch(1);
  private final MachineSamples machine = new MachineSamples(Paths.get("/"));
  private final Thread thread = Daemons.named("ssgovern-report").newThread(this::run);
  private volatile boolean hasStarted;

  private Collectors collectors;
  private Delivery delivery;
  private LogTap tap;
  private Meters meters;
  private ReportSettings settings;
  private Map<String, String> changes;
  private String instance;
  private DoubleSummaryStatistics load = new DoubleSummaryStatistics();
  private double collectedS = nowS();
  private double collectAtS;
  private double deliverAtS = Double.POSITIVE_INFINITY;

  Reporter(
      ApplicationContext context,
      SsGovernProperties properties,
      Nodes nodes,
      Follower follower,
      Registrar registrar)
      throws InterruptedException {
    this.context = context;
    this.nodes = nodes;
    this.follower = follower;
    this.registrar = registrar;
    recorder = follower.recorder;
    namespace = properties.namespace();
    own = ReportSettings.of(context.getEnvironment());
    if (!own.isEnabled || follower.caller.name.isEmpty()) {
      return;
    }
    recorder.hasAgent = TracingAgent.IS_PRESENT;
    if (TracingAgent.IS_PRESENT) {
      recorder.foreignSpan = TracingAgent::currentSpan;
    }
    collectors = new Collectors(nodes, follower);
    delivery = new Delivery(nodes, collectors, recorder.outbox);
    tap = LogTap.of(recorder.lines, context.getEnvironment());
    // The central settings must already hold for the first request and its log lines.
    collectors.asked.await(FIRST_SETTINGS_MS, TimeUnit.MILLISECONDS);
    configure();
    thread.start();
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    // A runner that never returns keeps the application from becoming ready.
    boolean isOwn =
        event instanceof ApplicationStartedEvent
                && ((ApplicationStartedEvent) event).getApplicationContext() == context
            || event instanceof ApplicationReadyEvent
                && ((ApplicationReadyEvent) event).getApplicationContext() == context;
    if (!isOwn || hasStarted || delivery == null) {
      return;
    }
    if (!TracingAgent.IS_PRESENT && ClassUtils.isPresent("io.micrometer.tracing.Tracer", null)) {
      MicrometerSpans.connect(
          context, recorder, Objects.toString(registrar.instanceName(), follower.host));
    }
    if (ClassUtils.isPresent("io.micrometer.core.instrument.MeterRegistry", null)) {
      meters = Meters.of(context, delivery);
    }
    hasStarted = true;
  }

  /** Sends the last report. Spring calls this after the last request has ended. */
  @Override
  public void close() {
    closed.countDown();
    try {
      thread.join(FLUSH_MS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void run() {
    machine.addTo(new Samples(), nowS());
    boolean hasFailed = false;
    try {
      for (boolean isLast = false; !isLast; ) {
        double untilS = Math.min(collectAtS, deliverAtS) - nowS();
        double waitS = untilS > 0 ? Math.min(untilS, TICK_S) : TICK_S;
        isLast = closed.await((long) (waitS * 1e9), TimeUnit.NANOSECONDS);
        try {
          tick(isLast);
        } catch (RuntimeException e) {
          // A bug must neither end the reports nor flood the log.
          if (!hasFailed) {
            LOG.error("a report failed", e);
          }
          hasFailed = true;
        }
      }
    } catch (InterruptedException e) {
      LOG.warn("no longer reporting, because the thread was interrupted");
    } finally {
      recorder.configure(false, 0);
      tap.close();
    }
  }

  private void tick(boolean isLast) throws InterruptedException {
    configure();
    double used = follower.own.callee().guard.load();
    if (!Double.isNaN(used)) {
      load.accept(used);
    }
    if (instance == null && (hasStarted || isLast)) {
      instance = registrar.instanceName();
      if (instance != null) {
        TracingAgent.markProcess(instance, true);
      }
    }
    if (instance == null) {
      return;
    } else if (isLast) {
      // A short program may end before it knows the collectors.
      collectors.asked.await(FLUSH_MS / 4, TimeUnit.MILLISECONDS);
    }
    if (isLast || nowS() >= collectAtS) {
      collect(isLast);
    }
    if (isLast || nowS() >= deliverAtS || recorder.outbox.isFilling()) {
      deliverAtS = delivery.deliver(sender(), isLast) ? Double.POSITIVE_INFINITY : nowS() + TICK_S;
    }
    if (isLast && meters != null && settings.isEnabled) {
      meters.send(resource());
    }
  }

  private void configure() {
    if (changes != collectors.settings) {
      changes = collectors.settings;
      settings = own.with(changes);
      recorder.configure(settings.isEnabled, settings.traceShare);
      recorder.statements.isWanted = settings.hasStatements;
    }
    int level = settings.isEnabled ? settings.logLevel : Lines.OFF;
    recorder.lines.configure(level, settings.logShare, nodes.token());
    tap.attach();
  }

  private void collect(boolean isLast) {
    final double intervalS = settings.intervalS;
    final double periodS = Math.max(nowS() - collectedS, 1e-3);
    final long wallMs = System.currentTimeMillis();
    collectedS = nowS();
    // Intervals end with the collector's steps. A rate over a very short time would be noise.
    double leftS = intervalS - wallMs / 1000.0 % intervalS;
    collectAtS = collectedS + leftS + (leftS < intervalS / 100 ? intervalS : 0);
    double spreadS = RealRuntime.INSTANCE.random() * SPREAD * intervalS;
    deliverAtS = Math.min(deliverAtS, collectedS + spreadS);
    // The interval's end already belongs to the next step.
    long timeMs = wallMs - Math.round(500 * Math.min(periodS, intervalS));
    Samples samples = follower.endInterval(timeMs, periodS);
    if (isLast || !settings.isEnabled) {
      return;
    }
    if (settings.hasSamples) {
      samples.add("process.load", load.getSum() / load.getCount());
      JvmSamples.addTo(samples);
      machine.addTo(samples, collectedS);
      recorder.addSamples(timeMs, samples);
    }
    load = new DoubleSummaryStatistics();
    if (meters != null) {
      Map<String, String> resource = resource();
      // A gauge runs the application's code, which may block.
      follower.later(spreadS, () -> meters.send(resource));
    }
  }

  /** Returns the fields of a report that name this process, which follow each other from 4 on. */
  private byte[] sender() {
    Proto fields = new Proto();
    int field = 4;
    for (String name : resource().values()) {
      fields.text(field++, name);
    }
    return fields.toBytes();
  }

  private Map<String, String> resource() {
    Map<String, String> names = new LinkedHashMap<>();
    names.put("ssg.namespace", namespace);
    names.put("service.name", follower.caller.name);
    names.put("service.instance.id", instance);
    names.put("service.version", follower.caller.labels.getOrDefault("version", ""));
    names.put("host.name", follower.host);
    return names;
  }

  private static double nowS() {
    return RealRuntime.INSTANCE.nowS();
  }
}
