package io.ssgovern.spring.reporting;

import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.LoggerContext;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.classic.spi.IThrowableProxy;
import ch.qos.logback.classic.spi.ThrowableProxy;
import ch.qos.logback.core.UnsynchronizedAppenderBase;
import io.ssgovern.spring.records.Lines;
import org.slf4j.LoggerFactory;

/** An appender of Logback's root logger, and of each logger whose lines do not reach that. */
final class LogbackTap extends UnsynchronizedAppenderBase<ILoggingEvent> implements LogTap {
  private final LoggerContext logging;
  private final Lines lines;

  private LogbackTap(LoggerContext logging, Lines lines) {
    this.logging = logging;
    this.lines = lines;
    setContext(logging);
    setName("ssgovern");
  }

  /** Returns null unless Logback is the library in use. */
  static LogTap of(Lines lines) {
    Object logging = LoggerFactory.getILoggerFactory();
    return logging instanceof LoggerContext ? new LogbackTap((LoggerContext) logging, lines) : null;
  }

  @Override
  public void attach() {
    Logger root = logging.getLogger(Logger.ROOT_LOGGER_NAME);
    if (!root.isAttached(this)) {
      start();
      for (Logger each : logging.getLoggerList()) {
        // A logger that reaches no appender has been silenced on purpose.
        if (each == root || !each.isAdditive() && each.iteratorForAppenders().hasNext()) {
          each.addAppender(this);
        }
      }
    }
  }

  @Override
  public void close() {
    logging.getLoggerList().forEach(each -> each.detachAppender(this));
  }

  @Override
  protected void append(ILoggingEvent event) {
    // Logback's levels from DEBUG to ERROR are 10,000 to 40,000.
    int severity = event.getLevel().toInt() / Level.DEBUG_INT * 4 + 1;
    if (lines.wants(severity, event.getLoggerName())) {
      IThrowableProxy thrown = event.getThrowableProxy();
      lines.add(
          LogTap.origin(),
          severity,
          event.getLoggerName(),
          event::getFormattedMessage,
          thrown instanceof ThrowableProxy ? ((ThrowableProxy) thrown).getThrowable() : null,
          event.getMDCPropertyMap());
    }
  }
}
