package io.ssgovern.spring;

import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.LoggerContext;
import ch.qos.logback.classic.turbo.TurboFilter;
import ch.qos.logback.core.spi.FilterReply;
import org.slf4j.LoggerFactory;
import org.slf4j.Marker;
import org.slf4j.helpers.FormattingTuple;
import org.slf4j.helpers.MessageFormatter;

/** Masks the token in Logback, because Nacos's client logs a failed request with its headers. */
final class TokenMask extends TurboFilter {
  private final String token;

  private TokenMask(String token) {
    this.token = token;
  }

  static void install(String token) {
    Object logging = LoggerFactory.getILoggerFactory();
    if (logging instanceof LoggerContext) {
      // First, because Nacos's own filter accepts its lines and so ends the chain.
      ((LoggerContext) logging).getTurboFilterList().add(0, new TokenMask(token));
    }
  }

  @Override
  public FilterReply decide(
      Marker marker, Logger logger, Level level, String format, Object[] values, Throwable cause) {
    if (format == null
        || values == null
        || !logger.getName().startsWith("com.alibaba.nacos")
        || !level.isGreaterOrEqual(logger.getEffectiveLevel())) {
      return FilterReply.NEUTRAL;
    }
    FormattingTuple line = MessageFormatter.arrayFormat(format, values);
    if (!line.getMessage().contains(token)) {
      return FilterReply.NEUTRAL;
    }
    String masked = line.getMessage().replace(token, "******");
    int number = Level.toLocationAwareLoggerInteger(level);
    logger.log(marker, Logger.FQCN, number, masked, null, line.getThrowable());
    return FilterReply.DENY;
  }
}
