package io.ssgovern.spring.reporting;

import ch.qos.logback.classic.AsyncAppender;
import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.LoggerContext;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.classic.spi.IThrowableProxy;
import ch.qos.logback.classic.spi.ThrowableProxy;
import ch.qos.logback.core.Appender;
import ch.qos.logback.core.OutputStreamAppender;
import ch.qos.logback.core.UnsynchronizedAppenderBase;
import ch.qos.logback.core.encoder.Encoder;
import ch.qos.logback.core.encoder.LayoutWrappingEncoder;
import ch.qos.logback.core.spi.FilterReply;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.records.WrittenLine;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import org.slf4j.LoggerFactory;

/** An appender of Logback's root logger, and of each logger whose lines do not reach that. */
final class LogbackTap extends UnsynchronizedAppenderBase<ILoggingEvent> implements LogTap {
  private final LoggerContext logging;
  private final Lines lines;

  LogbackTap(LoggerContext logging, Lines lines) {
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
      for (Logger logger : logging.getLoggerList()) {
        // A logger that reaches no appender has been silenced on purpose.
        if (logger == root || !logger.isAdditive() && logger.iteratorForAppenders().hasNext()) {
          logger.addAppender(this);
        }
      }
    }
  }

  @Override
  public void close() {
    logging.getLoggerList().forEach(logger -> logger.detachAppender(this));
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
          event.getMDCPropertyMap(),
          () -> written(event));
    }
  }

  /** Follows the event up its loggers, as Logback does. */
  private WrittenLine written(ILoggingEvent event) {
    WrittenLine written = new WrittenLine();
    for (String name = event.getLoggerName(); ; ) {
      Logger logger = logging.exists(name.isEmpty() ? Logger.ROOT_LOGGER_NAME : name);
      if (logger != null) {
        logger.iteratorForAppenders().forEachRemaining(next -> read(next, event, false, written));
        if (!logger.isAdditive() || Logger.ROOT_LOGGER_NAME.equals(logger.getName())) {
          return written;
        }
      }
      name = name.substring(0, Math.max(0, Math.max(name.lastIndexOf('.'), name.lastIndexOf('$'))));
    }
  }

  private static void read(
      Appender<ILoggingEvent> appender,
      ILoggingEvent event,
      boolean isQueued,
      WrittenLine written) {
    if (appender instanceof LogbackTap || !appender.isStarted()) {
      return;
    }
    // Behind a queue we would ask first, and a filter of repeats would then drop the real line.
    if (isQueued
        && !appender.getCopyOfAttachedFiltersList().stream().allMatch(LogbackTap::isStock)) {
      written.addUnreadable();
    } else if (appender.getFilterChainDecision(event) == FilterReply.DENY) {
      return;
    } else if (isStock(appender) && appender instanceof AsyncAppender) {
      ((AsyncAppender) appender)
          .iteratorForAppenders()
          .forEachRemaining(next -> read(next, event, true, written));
    } else if (isStock(appender) && appender instanceof OutputStreamAppender) {
      Encoder<ILoggingEvent> encoder =
          ((OutputStreamAppender<ILoggingEvent>) appender).getEncoder();
      Charset charset =
          encoder instanceof LayoutWrappingEncoder
              ? ((LayoutWrappingEncoder<ILoggingEvent>) encoder).getCharset()
              : StandardCharsets.UTF_8;
      byte[] bytes = encoder.encode(event);
      written.add(
          bytes == null
              ? ""
              : new String(bytes, charset == null ? Charset.defaultCharset() : charset));
    } else {
      written.addUnreadable();
    }
  }

  private static boolean isStock(Object part) {
    return part.getClass().getName().startsWith("ch.qos.logback.");
  }
}
