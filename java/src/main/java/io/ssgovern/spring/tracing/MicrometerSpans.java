package io.ssgovern.spring.tracing;

import io.micrometer.common.KeyValue;
import io.micrometer.common.KeyValues;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import io.ssgovern.spring.records.Recorder;
import java.util.stream.Stream;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.util.ClassUtils;

/** Micrometer Tracing, whose trace the starter continues instead of starting a second one. */
public final class MicrometerSpans {
  private static final String ZEROS = "0000000000000000";
  private static final String OTLP = "io.opentelemetry.exporter.otlp.";

  private MicrometerSpans() {}

  /** Lets a recorder read the spans of the application's tracer, if it has one. */
  public static void connect(ListableBeanFactory beans, Recorder recorder, String instance) {
    Tracer tracer = beans.getBeanProvider(Tracer.class).getIfUnique(() -> Tracer.NOOP);
    if (tracer == Tracer.NOOP) {
      return;
    }
    recorder.isForeignExported =
        Stream.of(OTLP + "http.trace.OtlpHttpSpanExporter", OTLP + "trace.OtlpGrpcSpanExporter")
            .filter(className -> ClassUtils.isPresent(className, null))
            .anyMatch(
                className ->
                    beans.getBeanNamesForType(ClassUtils.resolveClassName(className, null)).length
                        > 0);
    recorder.hasExporter = recorder.isForeignExported;
    recorder.foreignSpan = () -> headerOf(tracer.currentTraceContext().context());
    if (recorder.isForeignExported) {
      KeyValues marks = KeyValues.of("ssg.instance", instance, "ssg.counted", TracingAgent.COUNTED);
      beans
          .getBeanProvider(ObservationRegistry.class)
          .forEach(
              registry ->
                  registry
                      .observationConfig()
                      .observationFilter(context -> marked(context, marks)));
    }
  }

  /** A collector knows an HTTP call only by OpenTelemetry's name for its method. */
  private static Observation.Context marked(Observation.Context span, KeyValues marks) {
    KeyValue method = span.getLowCardinalityKeyValue("method");
    if (method != null && String.valueOf(span.getName()).startsWith("http.")) {
      span.addHighCardinalityKeyValue(KeyValue.of("http.request.method", method.getValue()));
    }
    return span.addHighCardinalityKeyValues(marks);
  }

  private static String headerOf(TraceContext span) {
    if (span == null) {
      return null;
    }
    // Brave may use ids of 64 bits.
    String trace =
        span.traceId().length() == ZEROS.length() ? ZEROS + span.traceId() : span.traceId();
    return "00-"
        + trace
        + "-"
        + span.spanId()
        + (Boolean.TRUE.equals(span.sampled()) ? "-01" : "-00");
  }
}
