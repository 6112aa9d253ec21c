package io.ssgovern.spring.reporting;

import io.ssgovern.spring.records.Lines;
import io.ssgovern.spring.settings.Settings;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import org.springframework.core.env.Environment;

/**
 * The settings under {@code ssgovern.report}. Mirrors the SDK's {@code telemetry/settings.py}.
 *
 * <p>A property wins over the SDK's variable, and the configuration centre wins over both.
 */
final class ReportSettings {
  private static final String SHARE = "a share from 0 to 1, such as 0.05 or 5%";
  private static final double INTERVAL_S_MIN = 0.2;
  private static final double INTERVAL_S_MAX = 10;

  final boolean isEnabled;
  final double intervalS;
  final double traceShare;
  final int logLevel;
  final double logShare;
  final boolean hasSamples;
  final boolean hasStatements;

  private final Map<String, String> given;

  private ReportSettings(Map<String, String> given) {
    this.given = given;
    isEnabled = flag("enabled");
    intervalS = number("interval", "10", INTERVAL_S_MIN, INTERVAL_S_MAX, "0.2s to 10s");
    traceShare = number("trace-share", "0.01", 0, 1, SHARE);
    logLevel = level();
    logShare = number("log-share", "1", 0, 1, SHARE);
    hasSamples = flag("samples");
    hasStatements = flag("statements");
  }

  /** Throws IllegalArgumentException for a value that cannot be used. */
  static ReportSettings of(Environment environment) {
    Map<String, String> given = new HashMap<>();
    for (String name : Settings.OF_REPORTS) {
      String suffix = "enabled".equals(name) ? "" : "_" + name.replace('-', '_');
      String variable = "SS_GOVERN_REPORT" + suffix.toUpperCase(Locale.ROOT);
      String value = Settings.text(environment, "ssgovern.report." + name);
      given.put(name, value.isEmpty() ? environment.getProperty(variable, "") : value);
    }
    return new ReportSettings(given);
  }

  /** Returns these settings with those that a node has read from the configuration centre. */
  ReportSettings with(Map<String, String> changes) {
    Map<String, String> all = new HashMap<>(given);
    changes.forEach((name, value) -> all.put(name.replace('_', '-'), value));
    return new ReportSettings(all);
  }

  private String text(String name, String usual) {
    String value = given.get(name).trim().toLowerCase(Locale.ROOT);
    return value.isEmpty() ? usual : value;
  }

  private boolean flag(String name) {
    if (!text(name, "on").matches("on|true|yes|1|off|false|no|0")) {
      throw mistake(name, "true or false");
    }
    return text(name, "on").matches("on|true|yes|1");
  }

  private double number(String name, String usual, double least, double most, String expected) {
    String value = text(name, usual);
    String digits = value.replaceFirst("interval".equals(name) ? "m?s$" : "%$", "").trim();
    double scale = value.endsWith("%") ? 100 : value.endsWith("ms") ? 1000 : 1;
    boolean isNumber = digits.matches("[0-9]*[.]?[0-9]+(e-?[0-9]+)?");
    double found = isNumber ? Double.parseDouble(digits) / scale : -1;
    if (found < least || found > most) {
      throw mistake(name, expected);
    }
    return found;
  }

  /** A number is a level of Python's, as in the SDK. YAML reads off as false. */
  private int level() {
    String value = text("log-level", "warn");
    String[] levels = {"trace", "debug", "info", "warn(ing)?", "error", "fatal|critical"};
    for (int index = 0; index < levels.length; index++) {
      if (value.matches(levels[index])) {
        return 4 * index + 1;
      }
    }
    if (!value.matches("off|false|[0-9]{1,4}")) {
      throw mistake("log-level", "debug, info, warn, error or off");
    }
    return value.matches("off|false") ? Lines.OFF : (Integer.parseInt(value) + 9) / 10 * 4 + 1;
  }

  private IllegalArgumentException mistake(String name, String expected) {
    return new IllegalArgumentException(
        "ssgovern.report." + name + " is " + given.get(name) + ": use " + expected);
  }
}
