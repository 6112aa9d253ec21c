package io.ssgovern.spring.reporting;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.threads.CallContextHolder;
import io.ssgovern.spring.tracing.TracingAgent;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;

/** Copies the lines of the application's logging library, and changes none of its settings. */
interface LogTap {
  /** Copies nothing. */
  LogTap NONE = new LogTap() {};

  /** Adds the appender where it is missing, as it is after the library has reloaded its file. */
  default void attach() {}

  default void close() {}

  /** Returns the request of this thread. */
  static Lines.Origin origin() {
    CallContext context = CallContextHolder.context();
    return new Lines.Origin(context.span, context.lane);
  }

  /** Returns the tap for the library that writes the application's log. */
  static LogTap of(Lines lines, Environment environment) {
    if (TracingAgent.IS_PRESENT && !"none".equals(environment.getProperty("otel.logs.exporter"))) {
      LogFactory.getLog(LogTap.class)
          .info(
              "OpenTelemetry's agent sends the log; with OTEL_LOGS_EXPORTER=none, the starter"
                  + " does");
      return NONE;
    }
    LogTap tap = null;
    if (ClassUtils.isPresent("ch.qos.logback.classic.LoggerContext", null)) {
      tap = LogbackTap.of(lines);
    }
    if (tap == null && ClassUtils.isPresent("org.apache.logging.log4j.core.LoggerContext", null)) {
      tap = Log4jTap.of(lines);
    }
    if (tap == null) {
      LogFactory.getLog(LogTap.class).warn("sending no log lines: that needs Logback or Log4j 2");
    }
    return tap == null ? NONE : tap;
  }
}
