package io.ssgovern.spring.runtime;

import java.time.Instant;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The JVM's clock and random numbers, and the application's log. */
public final class RealRuntime implements CallRuntime {
  public static final CallRuntime INSTANCE = new RealRuntime();

  private static final Log LOG = LogFactory.getLog("io.ssgovern.spring.calls");

  /** Counting from here keeps the times small, and so precise. */
  private final long startNs = System.nanoTime();

  private RealRuntime() {}

  /** Returns the microseconds since 1970, as precisely as this version of Java knows them. */
  public static long wallUs() {
    Instant now = Instant.now();
    return now.getEpochSecond() * 1_000_000 + now.getNano() / 1000;
  }

  @Override
  public double nowS() {
    return (System.nanoTime() - startNs) * 1e-9;
  }

  @Override
  public double random() {
    return ThreadLocalRandom.current().nextDouble();
  }

  @Override
  public void warn(String text) {
    LOG.warn(text);
  }

  @Override
  public void info(String text) {
    LOG.info(text);
  }
}
