package io.ssgovern.spring.sentinel;

import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.LoggerContext;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.filter.Filter;
import ch.qos.logback.core.spi.FilterReply;
import org.slf4j.LoggerFactory;

/**
 * Drops the log lines in which Nacos's client prints a failed request with the token.
 *
 * <p>It filters appenders, because Nacos's own turbo filter must be the first, and ends the chain.
 */
public final class TokenFilter extends Filter<ILoggingEvent> {
  private static final String NACOS = "com.alibaba.nacos";

  private final String token;

  private TokenFilter(String token) {
    this.token = token;
  }

  /** Filters Logback's appenders, if the application has Nacos's client. */
  public static void install(String token) {
    try {
      // This class creates Nacos's appenders when it is loaded.
      Class.forName(NACOS + ".client.utils.LogUtils");
    } catch (ClassNotFoundException withoutNacos) {
      return;
    }
    Object logging = LoggerFactory.getILoggerFactory();
    if (logging instanceof LoggerContext) {
      for (Logger logger : ((LoggerContext) logging).getLoggerList()) {
        logger
            .iteratorForAppenders()
            .forEachRemaining(appender -> appender.addFilter(new TokenFilter(token)));
      }
    }
  }

  @Override
  public FilterReply decide(ILoggingEvent event) {
    String line = event.getLoggerName().startsWith(NACOS) ? event.getFormattedMessage() : null;
    return line != null && line.contains(token) ? FilterReply.DENY : FilterReply.NEUTRAL;
  }
}
