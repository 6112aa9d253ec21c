package io.ssgovern.spring.runtime;

/** The clock, random numbers and log that the cores use, so that a test can replace them. */
public interface CallRuntime {
  /** Returns seconds that never go back. */
  double nowS();

  /** Returns a number in [0, 1). */
  double random();

  /** Logs a fault of a called service, or a rejection. */
  void warn(String text);

  /** Logs a recovery. */
  void info(String text);
}
