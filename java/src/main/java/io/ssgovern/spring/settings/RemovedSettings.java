package io.ssgovern.spring.settings;

import java.util.Arrays;
import java.util.List;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/** Stops an application that asks the starter to ignore rules, because they would act on it. */
public final class RemovedSettings {
  private static final String MODE = "ssgovern.mode";
  private static final String ATTEMPTS = "ssgovern.timeouts-and-retries";

  /** An application may still set these to what the starter does anyway. */
  static final List<String> NAMES = Arrays.asList(MODE, ATTEMPTS);

  private RemovedSettings() {}

  /** Throws if a removed setting has a value that the starter cannot honour. */
  public static void check(Environment environment) {
    String mode = Settings.text(environment, MODE).trim();
    if (!mode.isEmpty() && !mode.equalsIgnoreCase("full")) {
      throw refusal(MODE + "=" + mode);
    } else if (!Binder.get(environment).bind(ATTEMPTS, Boolean.class).orElse(true)) {
      throw refusal(ATTEMPTS + "=false");
    }
  }

  private static StartupException refusal(String setting) {
    return new StartupException(
        setting + " is not supported: the starter enforces every kind of rule",
        "Run `ss-govern doctor` while the old version runs, to list the rules that will begin to"
            + " act. Then remove this setting. To send no telemetry, set"
            + " ssgovern.report.enabled=false.");
  }
}
