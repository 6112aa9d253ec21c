package io.ssgovern.spring.tracing;

import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;

/** Reads the spans of Micrometer Tracing, so that the starter continues the application's trace. */
public final class MicrometerSpans {
  private static final String ZEROS = "0000000000000000";

  private MicrometerSpans() {}

  /** Returns a function that gives the traceparent of this thread's span, or null. */
  public static Supplier<String> of(BeanFactory beans) {
    Tracer tracer = beans.getBeanProvider(Tracer.class).getIfUnique(() -> Tracer.NOOP);
    return () -> {
      TraceContext span = tracer.currentTraceContext().context();
      if (span == null) {
        return null;
      }
      // Brave may use ids of 64 bits.
      String trace =
          span.traceId().length() == ZEROS.length() ? ZEROS + span.traceId() : span.traceId();
      String flags = Boolean.TRUE.equals(span.sampled()) ? "-01" : "-00";
      return "00-" + trace + "-" + span.spanId() + flags;
    };
  }
}
