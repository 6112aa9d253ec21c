package io.ssgovern.spring.reporting;

import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.records.WrittenLine;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;
import org.apache.logging.log4j.LogManager;
import org.apache.logging.log4j.core.Appender;
import org.apache.logging.log4j.core.Filter;
import org.apache.logging.log4j.core.LogEvent;
import org.apache.logging.log4j.core.LoggerContext;
import org.apache.logging.log4j.core.StringLayout;
import org.apache.logging.log4j.core.appender.AbstractAppender;
import org.apache.logging.log4j.core.appender.AsyncAppender;
import org.apache.logging.log4j.core.appender.rewrite.RewriteAppender;
import org.apache.logging.log4j.core.appender.rewrite.RewritePolicy;
import org.apache.logging.log4j.core.config.AppenderRef;
import org.apache.logging.log4j.core.config.Configuration;
import org.apache.logging.log4j.core.config.LoggerConfig;
import org.apache.logging.log4j.core.config.Property;
import org.apache.logging.log4j.core.filter.BurstFilter;
import org.apache.logging.log4j.core.filter.CompositeFilter;
import org.apache.logging.log4j.core.filter.Filterable;

/** An appender of Log4j's root logger, and of each logger whose lines do not reach that. */
final class Log4jTap extends AbstractAppender implements LogTap {
  private final LoggerContext logging;
  private final Lines lines;
  private final boolean canFollow;

  Log4jTap(LoggerContext logging, Lines lines) {
    super("ssgovern", null, null, true, Property.EMPTY_ARRAY);
    this.logging = logging;
    this.lines = lines;
    canFollow = LibraryInternals.LOG4J_APPENDERS.check();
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
      for (LoggerConfig logger : settings.getLoggers().values()) {
        // A logger that reaches no appender has been silenced on purpose.
        if (logger != root && !logger.isAdditive() && !logger.getAppenders().isEmpty()) {
          logger.addAppender(this, null, null);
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
        .forEach(logger -> logger.removeAppender(getName()));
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
          event.getContextData().toMap(),
          () -> written(event, logger));
    }
  }

  /** Follows the event up its loggers, as Log4j does. */
  private WrittenLine written(LogEvent event, String name) {
    WrittenLine written = new WrittenLine();
    LoggerConfig logger = logging.getConfiguration().getLoggerConfig(name);
    for (; logger != null; logger = logger.isAdditive() ? logger.getParent() : null) {
      for (Appender appender : logger.getAppenders().values()) {
        AppenderRef ref =
            logger.getAppenderRefs().stream()
                .filter(named -> named.getRef().equals(appender.getName()))
                .findFirst()
                .orElse(null);
        read(appender, ref, event, false, written);
      }
    }
    return written;
  }

  /** {@code ref} is null for an appender that the application has added in code. */
  private void read(
      Appender appender, AppenderRef ref, LogEvent event, boolean isQueued, WrittenLine written) {
    if (appender == null
        || appender instanceof Log4jTap
        || ref != null
            && ref.getLevel() != null
            && !event.getLevel().isMoreSpecificThan(ref.getLevel())) {
      return;
    }
    List<Filter> ofRef = partsOf(ref == null ? null : ref.getFilter());
    List<Filter> own =
        partsOf(appender instanceof Filterable ? ((Filterable) appender).getFilter() : null);
    // Behind a queue we would ask first, and a filter of repeats would then drop the real line.
    if (isQueued && !Stream.concat(ofRef.stream(), own.stream()).allMatch(Log4jTap::isStock)) {
      written.addUnreadable();
    } else if (denies(ofRef, event) || denies(own, event)) {
      return;
    } else if (canFollow
        && (appender instanceof AsyncAppender || appender instanceof RewriteAppender)) {
      Object refs = LibraryInternals.LOG4J_APPENDERS.read(appender, "appenderRefs");
      Object policy = LibraryInternals.LOG4J_APPENDERS.read(appender, "rewritePolicy");
      LogEvent passed = policy == null ? event : ((RewritePolicy) policy).rewrite(event);
      for (AppenderRef next : passed == null ? new AppenderRef[0] : (AppenderRef[]) refs) {
        Appender target = logging.getConfiguration().getAppender(next.getRef());
        read(target, next, passed, isQueued || appender instanceof AsyncAppender, written);
      }
    } else if (isStock(appender) && appender.getLayout() instanceof StringLayout) {
      StringLayout layout = (StringLayout) appender.getLayout();
      written.add(new String(layout.toByteArray(event), layout.getCharset()));
    } else {
      written.addUnreadable();
    }
  }

  private static List<Filter> partsOf(Filter filter) {
    return filter instanceof CompositeFilter
        ? Arrays.asList(((CompositeFilter) filter).getFiltersArray())
        : filter == null ? Collections.emptyList() : Collections.singletonList(filter);
  }

  /** A BurstFilter is not asked, because that would use up the application's own rate. */
  private static boolean denies(List<Filter> filters, LogEvent event) {
    for (Filter filter : filters) {
      Filter.Result result =
          filter instanceof BurstFilter ? Filter.Result.NEUTRAL : filter.filter(event);
      if (result != Filter.Result.NEUTRAL) {
        return result == Filter.Result.DENY;
      }
    }
    return false;
  }

  private static boolean isStock(Object part) {
    return part.getClass().getName().startsWith("org.apache.logging.log4j.");
  }
}
