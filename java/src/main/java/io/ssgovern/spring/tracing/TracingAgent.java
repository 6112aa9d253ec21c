package io.ssgovern.spring.tracing;

import io.ssgovern.spring.balancer.Forwarding;
import java.lang.reflect.Method;
import java.util.Map;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import reactor.util.context.Context;

/**
 * OpenTelemetry's Java agent. Without it, every method does nothing.
 *
 * <p>The agent reads a request before any filter, and writes a call's headers after any hook, so
 * only its own context can be changed. That takes reflection: the agent has a copy of
 * OpenTelemetry's API under another package, and the application may have none.
 */
public final class TracingAgent {
  private static final String API = "io.opentelemetry.javaagent.shaded.io.opentelemetry.";
  public static final boolean IS_PRESENT = ClassUtils.isPresent(API + "context.Context", null);

  private static final Method CURRENT = method("context.Context", "current");
  private static final Method MAKE_CURRENT = method("context.Context", "makeCurrent");
  private static final Method CLOSE = method("context.Scope", "close");
  private static final Class<?> CONTEXT = IS_PRESENT ? CURRENT.getReturnType() : null;
  private static final Method BAGGAGE_OF = method("api.baggage.Baggage", "fromContext", CONTEXT);
  private static final Method MEMBERS = method("api.baggage.Baggage", "asMap");
  private static final Method TO_BUILDER = method("api.baggage.Baggage", "toBuilder");
  private static final Method STORE = method("api.baggage.Baggage", "storeInContext", CONTEXT);
  private static final Method REMOVE = method("api.baggage.BaggageBuilder", "remove", String.class);
  private static final Method BUILD = method("api.baggage.BaggageBuilder", "build");
  private static final Method SPAN = method("api.trace.Span", "current");
  private static final Method SET_ATTRIBUTE =
      method("api.trace.Span", "setAttribute", String.class, String.class);
  private static final Method SPAN_CONTEXT = method("api.trace.Span", "getSpanContext");
  private static final Method TRACE_ID = method("api.trace.SpanContext", "getTraceId");
  private static final Method SPAN_ID = method("api.trace.SpanContext", "getSpanId");
  private static final Method IS_SAMPLED = method("api.trace.SpanContext", "isSampled");

  /** What the starter reports itself, so that the collector does not count it from the agent. */
  static final String COUNTED = "http,dubbo,jvm";

  private TracingAgent() {}

  /** Removes the lane from this thread's baggage, until the returned task runs. */
  public static Runnable hideLane() {
    if (!IS_PRESENT) {
      return () -> {};
    }
    Object scope = call(MAKE_CURRENT, cleaned(call(CURRENT, null)));
    return () -> call(CLOSE, scope);
  }

  /** The agent prefers a context that it has stored in Reactor's to that of the thread. */
  public static Context withoutLane(Context reactor) {
    return IS_PRESENT
        ? reactor.stream()
            .filter(entry -> CONTEXT.isInstance(entry.getValue()))
            .reduce(
                reactor,
                (all, entry) -> all.put(entry.getKey(), cleaned(entry.getValue())),
                (a, b) -> b)
        : reactor;
  }

  /** Returns the traceparent of this thread's span, which is invalid if there is none. */
  public static String currentSpan() {
    Object span = call(SPAN_CONTEXT, call(SPAN, null));
    String flags = Boolean.TRUE.equals(call(IS_SAMPLED, span)) ? "-01" : "-00";
    return "00-" + call(TRACE_ID, span) + "-" + call(SPAN_ID, span) + flags;
  }

  /** Names this instance in the request's span. The collector uses it instead of a random id. */
  public static void markRequest(String id, boolean isCounted) {
    if (IS_PRESENT && id != null) {
      call(SET_ATTRIBUTE, call(SPAN, null), "ssg.instance", id);
    }
    if (IS_PRESENT && isCounted) {
      call(SET_ATTRIBUTE, call(SPAN, null), "ssg.counted", COUNTED);
    }
  }

  /** Names this instance in every export of metrics, which comes even without a sampled request. */
  public static void markProcess(String id, boolean isCounted) {
    if (!IS_PRESENT) {
      return;
    }
    Object labels = call(method("api.common.Attributes", "builder"), null);
    Method put = method("api.common.AttributesBuilder", "put", String.class, String.class);
    call(put, labels, "ssg.instance", id);
    if (isCounted) {
      call(put, labels, "ssg.counted", COUNTED);
    }
    Method build = method("api.common.AttributesBuilder", "build");
    Object meter =
        call(method("api.GlobalOpenTelemetry", "getMeter", String.class), null, "io.ssgovern");
    Object builder =
        call(
            method("api.metrics.Meter", "upDownCounterBuilder", String.class),
            meter,
            "ssg.instance");
    call(
        method("api.metrics.LongUpDownCounter", "add", long.class, build.getReturnType()),
        call(method("api.metrics.LongUpDownCounterBuilder", "build"), builder),
        1L,
        call(build, labels));
  }

  private static Object cleaned(Object context) {
    Object baggage = call(BAGGAGE_OF, null, context);
    Object result = context;
    for (Object key : ((Map<?, ?>) call(MEMBERS, baggage)).keySet()) {
      if (Forwarding.namesLane((String) key)) {
        baggage = call(BUILD, call(REMOVE, call(TO_BUILDER, baggage), key));
        result = call(STORE, baggage, context);
      }
    }
    return result;
  }

  private static Method method(String type, String name, Class<?>... parameters) {
    return IS_PRESENT
        ? ClassUtils.getMethod(ClassUtils.resolveClassName(API + type, null), name, parameters)
        : null;
  }

  private static Object call(Method method, Object target, Object... arguments) {
    return ReflectionUtils.invokeMethod(method, target, arguments);
  }
}
