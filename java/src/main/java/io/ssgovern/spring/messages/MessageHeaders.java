package io.ssgovern.spring.messages;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.records.Trace;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Settings;
import io.ssgovern.spring.threads.CallContextHolder;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/**
 * The headers in which a message carries its lane, trace and sender. Mirrors the SDK's {@code
 * hooks/messages.py}.
 *
 * <p>Headers are claims: a bad one is ignored, and never fails a listener.
 */
final class MessageHeaders {
  private static final String BAGGAGE = "baggage";
  private static final String LANE = "service-lane";
  private static final String TRACE = "traceparent";
  private static final String TRACE_STATE = "tracestate";

  private final String caller;
  private final AtomicBoolean hasWarned = new AtomicBoolean();

  MessageHeaders(Environment environment) {
    String own = Binder.get(environment).bind("ssgovern.service", String.class).orElse(null);
    caller = Facts.quote(Settings.or(own, environment, "spring.application.name"), ":@/");
  }

  /** Returns the headers to set. A message that has a lane, such as a dead letter, keeps it. */
  Map<String, String> toSend(Map<String, ?> own) {
    Map<String, String> headers = new LinkedHashMap<>();
    headers.put("ssg-caller", caller);
    if (text(own, LANE).isEmpty()) {
      CallContext context = CallContextHolder.context();
      headers.put(BAGGAGE, context.baggageWith(text(own, BAGGAGE)));
      // Tracing libraries replace the baggage with their own.
      headers.put(LANE, context.lane);
    }
    Trace span = CallContextHolder.context().span;
    if (span != null && !span.isForeign() && text(own, TRACE).isEmpty()) {
      headers.put(TRACE, span.header());
      headers.put(TRACE_STATE, span.state);
    }
    headers.values().removeIf(String::isEmpty);
    return headers;
  }

  /** Returns the context of a listener's call. A batch has a lane only if all its messages do. */
  CallContext toReceive(List<? extends Map<String, ?>> messages) {
    if (messages.size() == 1) {
      return contextOf(messages.get(0));
    }
    String[] lanes =
        messages.stream().map(message -> contextOf(message).lane).distinct().toArray(String[]::new);
    if (lanes.length > 1 && !hasWarned.getAndSet(true)) {
      MessageHook.LOG.warn(
          "a batch with messages of several lanes runs in no lane: handle each message inside"
              + " Lanes.in, with its header service-lane");
    }
    return new CallContext(lanes.length == 1 ? lanes[0] : "", "", true);
  }

  private static CallContext contextOf(Map<String, ?> headers) {
    return CallContext.of(
            new Facts.Message(
                "",
                "",
                null,
                "",
                name ->
                    BAGGAGE.equals(name) || LANE.equals(name)
                        ? Collections.singletonList(text(headers, name))
                        : Collections.emptyList()))
        .under(Trace.parse(text(headers, TRACE), text(headers, TRACE_STATE)));
  }

  private static String text(Map<String, ?> headers, String name) {
    Object value = null;
    for (Map.Entry<String, ?> header : headers.entrySet()) {
      value = name.equalsIgnoreCase(header.getKey()) ? header.getValue() : value;
    }
    // AMQP's library gives a long text as an object of its own class.
    return value instanceof byte[]
        ? new String((byte[]) value, StandardCharsets.ISO_8859_1)
        : value == null ? "" : value.toString();
  }
}
