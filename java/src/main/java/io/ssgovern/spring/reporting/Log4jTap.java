package io.ssgovern.spring.reporting;

import io.ssgovern.spring.records.Lines;
import org.apache.logging.log4j.LogManager;
import org.apache.logging.log4j.core.LogEvent;
import org.apache.logging.log4j.core.LoggerContext;
import org.apache.logging.log4j.core.appender.AbstractAppender;
import org.apache.logging.log4j.core.config.Configuration;
import org.apache.logging.log4j.core.config.LoggerConfig;
import org.apache.logging.log4j.core.config.Property;

/** An appender of Log4j's root logger, and of each logger whose lines do not reach that. */
final class Log4jTap extends AbstractAppender implements LogTap {
  private final LoggerContext logging;
  private final Lines lines;

  private Log4jTap(LoggerContext logging, Lines lines) {
    super("ssgovern", null, null, true, Property.EMPTY_ARRAY);
    this.logging = logging;
    this.lines = lines;
  }

  /** Returns null unless Log4j 2 is the library in use. */
  static LogTap of(Lines lines) {
    Object logging = LogManager.getContext(false);
    return logging instanceof LoggerContext ? new Log4jTap((LoggerContext) logging, lines) : null;
  }

  @Override
  public void attach() {
    Configuration settings = logging.getConfiguration();
    LoggerConfig root = settings.getRootLogger();
    if (!root.getAppenders().containsKey(getName())) {
      start();
      root.addAppender(this, null, null);
      for (LoggerConfig each : settings.getLoggers().values()) {
        // A logger that reaches no appender has been silenced on purpose.
        if (each != root && !each.isAdditive() && !each.getAppenders().isEmpty()) {
          each.addAppender(this, null, null);
        }
      }
    }
  }

  @Override
  public void close() {
    logging.getConfiguration().getRootLogger().removeAppender(getName());
    logging
        .getConfiguration()
        .getLoggers()
        .values()
        .forEach(each -> each.removeAppender(getName()));
  }

  @Override
  public void append(LogEvent event) {
    // Log4j's levels from FATAL to TRACE are 100 to 600.
    int severity =
        Lines.FATAL - 4 * (Math.min(Math.max(event.getLevel().intLevel(), 100), 600) / 100 - 1);
    String logger = String.valueOf(event.getLoggerName());
    if (lines.wants(severity, logger)) {
      lines.add(
          LogTap.origin(),
          severity,
          logger,
          event.getMessage()::getFormattedMessage,
          event.getThrown(),
          event.getContextData().toMap());
    }
  }
}
