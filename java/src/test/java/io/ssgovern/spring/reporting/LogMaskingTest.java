package io.ssgovern.spring.reporting;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import ch.qos.logback.classic.LoggerContext;
import ch.qos.logback.classic.encoder.PatternLayoutEncoder;
import ch.qos.logback.classic.joran.JoranConfigurator;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.classic.spi.LoggingEvent;
import ch.qos.logback.core.AppenderBase;
import ch.qos.logback.core.filter.Filter;
import ch.qos.logback.core.spi.FilterReply;
import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.ByteArrayInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.apache.logging.log4j.Level;
import org.apache.logging.log4j.core.LogEvent;
import org.apache.logging.log4j.core.config.ConfigurationSource;
import org.apache.logging.log4j.core.config.xml.XmlConfiguration;
import org.apache.logging.log4j.core.impl.ContextDataFactory;
import org.apache.logging.log4j.core.impl.Log4jLogEvent;
import org.apache.logging.log4j.message.ParameterizedMessage;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/** The copy of a log line has nothing that the application's own appenders hide. */
public class LogMaskingTest {
  private static final String CARD = "4111111111111111";
  private static final String WITHHELD = "(no text";
  private static final String ALL = "%m card=%X{card}%n%ex";
  private static final String OWN = LogMaskingTest.class.getName() + "$";

  @TempDir Path folder;
  private Recorder recorder;

  /** Masks the bytes after the layout, as logstash's encoder does. */
  public static class MaskingEncoder extends PatternLayoutEncoder {
    @Override
    public byte[] encode(ILoggingEvent event) {
      return new String(super.encode(event), UTF_8).replace(CARD, "****").getBytes(UTF_8);
    }
  }

  /** Stands for an appender that masks and ships lines in its own code. */
  public static class Shipper extends AppenderBase<ILoggingEvent> {
    @Override
    protected void append(ILoggingEvent event) {}
  }

  /** Passes each message once. */
  public static class Once extends Filter<ILoggingEvent> {
    private final Set<String> seen = Collections.synchronizedSet(new HashSet<>());

    @Override
    public FilterReply decide(ILoggingEvent event) {
      return seen.add(event.getMessage()) ? FilterReply.NEUTRAL : FilterReply.DENY;
    }
  }

  /** One event, with the card's number in one of its parts. */
  private static final class Logged {
    final String format;
    final Object[] arguments;
    final Map<String, String> mdc;
    final Throwable thrown;

    Logged(String part) {
      format = "declined {} " + ("message".equals(part) ? CARD : "");
      arguments = new Object[] {"argument".equals(part) ? CARD : "\"x\""};
      mdc = Collections.singletonMap("card", "mdc".equals(part) ? CARD : "none");
      Throwable cause = new ArithmeticException("cause".equals(part) ? CARD : "zero");
      thrown = new IllegalStateException("exception".equals(part) ? CARD : "failed", cause);
    }
  }

  private static Stream<Arguments> withEachPart(String... setups) {
    return Stream.of(setups)
        .flatMap(
            setup ->
                Stream.of("message", "argument", "mdc", "exception", "cause")
                    .map(part -> Arguments.of(setup, part)));
  }

  static Stream<Arguments> logbackMaskings() {
    return withEachPart(
        "replace", "encoder", "async", "plain replace", "replace plain", "shipper replace");
  }

  static Stream<Arguments> log4jMaskings() {
    return withEachPart("replace", "layout", "async", "plain replace", "replace plain");
  }

  private Lines newLines() {
    recorder = new Recorder(new FakeRuntime(), () -> 1, "cart", "v1");
    recorder.lines.configure(Lines.WARNING, 1, "");
    return recorder.lines;
  }

  private String reported() {
    return recorder.outbox.hasUnsent() ? new String(recorder.outbox.reportFor("a", 0), UTF_8) : "";
  }

  private String file(String name, String inner) {
    return ("<appender name='" + name + "' class='ch.qos.logback.core.FileAppender'>")
        + ("<file>" + folder.resolve(name) + "</file>" + inner + "</appender>");
  }

  private static String async(String name, String target) {
    return ("<appender name='" + name + "' class='ch.qos.logback.classic.AsyncAppender'>")
        + ("<appender-ref ref='" + target + "'/></appender>");
  }

  /** Returns the report after one error of the logger shop.Till, whose parent has the appenders. */
  private String logback(String appenders, String part) throws Exception {
    String plain = "<encoder><pattern>" + ALL + "</pattern></encoder>";
    String xml =
        "<configuration>"
            + file("plain", plain)
            + file("replace", plain.replace(ALL, "%replace(" + ALL + "){'\\d{16}','****'}%nopex"))
            + file(
                "encoder",
                plain.replace("<encoder>", "<encoder class='" + OWN + "MaskingEncoder'>"))
            + file("bare", plain.replace(ALL, "%m%nopex"))
            + file(
                "filtered",
                "<filter class='ch.qos.logback.classic.filter.LevelFilter'><level>ERROR</level>"
                    + "<onMatch>DENY</onMatch></filter>"
                    + plain)
            + file("once", "<filter class='" + OWN + "Once'/>" + plain)
            + async("async", "replace")
            + async("async-once", "once")
            + ("<appender name='shipper' class='" + OWN + "Shipper'/><logger name='shop'>")
            + appenders.replaceAll("(\\S+)", "<appender-ref ref='$1'/>")
            + "</logger></configuration>";
    LoggerContext logging = new LoggerContext();
    JoranConfigurator configurator = new JoranConfigurator();
    configurator.setContext(logging);
    configurator.doConfigure(new ByteArrayInputStream(xml.getBytes(UTF_8)));
    new LogbackTap(logging, newLines()).attach();
    Logged logged = new Logged(part);
    ch.qos.logback.classic.Logger logger = logging.getLogger("shop.Till");
    LoggingEvent event =
        new LoggingEvent(
            "",
            logger,
            ch.qos.logback.classic.Level.ERROR,
            logged.format,
            logged.thrown,
            logged.arguments);
    event.setMDCPropertyMap(logged.mdc);
    logger.callAppenders(event);
    logging.stop();
    return reported();
  }

  private String layout(String name, String pattern, String inner) {
    return ("<File name='" + name + "' fileName='" + folder.resolve(name) + "'>")
        + ("<PatternLayout alwaysWriteExceptions='false' pattern='" + pattern + "'>")
        + (inner + "</File>");
  }

  /** As {@link #logback}. A reference may have attributes after a colon. */
  private String log4j(String appenders, String part) throws Exception {
    String end = "</PatternLayout>";
    String xml =
        "<Configuration><Appenders>"
            + layout("plain", ALL, end)
            + layout("replace", "%replace{" + ALL + "}{4111+}{****}", end)
            + layout("layout", ALL, "<replace regex='4111+' replacement='****'/>" + end)
            + layout("bare", "%m", end)
            + layout("filtered", ALL, end + "<RegexFilter regex='declined.*' onMatch='DENY'/>")
            + layout("burst", ALL, end + "<BurstFilter level='ERROR' rate='0.001' maxBurst='1'/>")
            + "<Async name='async'><AppenderRef ref='replace'/></Async>"
            + "<Async name='async-burst'><AppenderRef ref='burst'/></Async>"
            + "<Rewrite name='rewrite'><AppenderRef ref='plain'/><PropertiesRewritePolicy>"
            + "<Property name='card'>****</Property></PropertiesRewritePolicy></Rewrite>"
            + "<Failover name='failover' primary='replace'>"
            + "<Failovers><AppenderRef ref='layout'/></Failovers></Failover>"
            + "</Appenders><Loggers><Root level='warn'/><Logger name='shop'>"
            + appenders.replaceAll("([^ :]+):?(\\S*)", "<AppenderRef ref='$1' $2/>")
            + "</Logger></Loggers></Configuration>";
    org.apache.logging.log4j.core.LoggerContext logging =
        new org.apache.logging.log4j.core.LoggerContext("test");
    logging.start(
        new XmlConfiguration(
            logging, new ConfigurationSource(new ByteArrayInputStream(xml.getBytes(UTF_8)))));
    new Log4jTap(logging, newLines()).attach();
    Logged logged = new Logged(part);
    LogEvent event =
        Log4jLogEvent.newBuilder()
            .setLoggerName("shop.Till")
            .setLevel(Level.ERROR)
            .setMessage(new ParameterizedMessage(logged.format, logged.arguments))
            .setThrown(logged.thrown)
            .setContextData(ContextDataFactory.createContextData(logged.mdc))
            .build();
    logging.getConfiguration().getLoggerConfig("shop.Till").log(event);
    logging.stop();
    return reported();
  }

  @ParameterizedTest
  @MethodSource("logbackMaskings")
  void whatLogbackMasksStaysMasked(String appenders, String part) throws Exception {
    assertThat(logback(appenders, part)).contains("declined").doesNotContain(CARD);
  }

  @ParameterizedTest
  @MethodSource("log4jMaskings")
  void whatLog4jMasksStaysMasked(String appenders, String part) throws Exception {
    assertThat(log4j(appenders, part)).contains("declined").doesNotContain(CARD);
  }

  @Test
  void rewritePoliciesApply() throws Exception {
    assertThat(log4j("rewrite", "mdc")).contains("declined").doesNotContain(CARD);
  }

  @ParameterizedTest
  @ValueSource(strings = {"message", "argument", "mdc", "exception", "cause"})
  void whatLogbackShowsIsSentAsFields(String part) throws Exception {
    assertThat(logback("filtered plain", part))
        .contains(CARD, "exception.stacktrace")
        .doesNotContain("card=");
  }

  @ParameterizedTest
  @ValueSource(strings = {"message", "argument", "mdc", "exception", "cause"})
  void whatLog4jShowsIsSentAsFields(String part) throws Exception {
    assertThat(log4j("filtered plain", part))
        .contains(CARD, "exception.stacktrace")
        .doesNotContain("card=");
  }

  @ParameterizedTest
  @ValueSource(strings = {"mdc", "exception", "cause"})
  void whatThePatternOmitsIsNotSent(String part) throws Exception {
    assertThat(logback("bare", part)).contains("declined").doesNotContain(CARD);
    assertThat(log4j("bare", part)).contains("declined").doesNotContain(CARD);
  }

  @Test
  void linesThatNoAppenderWritesAreNotSent() throws Exception {
    assertThat(logback("filtered", "message") + logback("", "message")).isEmpty();
    assertThat(log4j("filtered plain:level='fatal'", "message") + log4j("", "message")).isEmpty();
  }

  @Test
  void unreadableAppendersGiveLinesWithoutText() throws Exception {
    assertThat(logback("shipper", "message")).contains(WITHHELD).doesNotContain("declined");
    assertThat(log4j("failover", "message"))
        .contains(WITHHELD, "IllegalStateException")
        .doesNotContain("declined");
  }

  @Test
  void theCopyTakesNoLineFromTheApplicationsOwnLog() throws Exception {
    logback("async-once", "mdc");
    log4j("async-burst", "mdc");
    for (String name : new String[] {"once", "burst"}) {
      assertThat(new String(Files.readAllBytes(folder.resolve(name)), UTF_8)).contains("declined");
    }
  }
}
