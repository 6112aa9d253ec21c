package io.ssgovern.spring.registry;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Collection;
import java.util.stream.Stream;
import org.springframework.core.env.Environment;

/**
 * Decides how long a drained instance keeps serving for the callers that confirm nothing.
 *
 * <p>The pause ends before the process would be killed, as far as that time is known, because a
 * kill also skips the application's own cleanup. The SDK's {@code stop_pause.py} does the same.
 */
final class StopPause {
  /** The variable with the seconds after which the process's supervisor kills it. */
  static final String GRACE_PERIOD = "SS_GOVERN_GRACE_PERIOD";

  /** Spring's load balancer keeps a list for 35 s, and Eureka's client fetches one every 30 s. */
  private static final long CACHE_MS = 40_000;

  private static final long EUREKA_CACHE_MS = 70_000;

  /** The end of the grace period, which is left for running requests and the cleanup. */
  private static final long CLEANUP_MS = 10_000;

  private static final long KUBERNETES_MS = 30_000;
  private static final long DOCKER_MS = 10_000;
  private static final long SUPERVISORD_MS = 10_000;

  private StopPause() {}

  /** Returns how long the callers at some ports of other registries may keep an instance. */
  static long cacheMs(Collection<String> ports) {
    return ports.contains("eureka") ? EUREKA_CACHE_MS : ports.isEmpty() ? 0 : CACHE_MS;
  }

  /** Returns the time from a stop signal until the pause must end. It may be negative. */
  static long allowedMs(Environment environment) {
    String stated = environment.getProperty(GRACE_PERIOD, "");
    if (stated.matches("\\d{1,9}s?")) {
      return 1000 * Long.parseLong(stated.replace("s", "")) - CLEANUP_MS;
    } else if (environment.containsProperty("SUPERVISOR_ENABLED")) {
      return SUPERVISORD_MS - CLEANUP_MS;
    } else if (environment.containsProperty("KUBERNETES_SERVICE_HOST")) {
      return KUBERNETES_MS - CLEANUP_MS;
    }
    return isMainProcessOfContainer() ? DOCKER_MS - CLEANUP_MS : Long.MAX_VALUE;
  }

  /** {@code docker stop} signals the container's first process, which leads its session. */
  private static boolean isMainProcessOfContainer() {
    if (Stream.of("/.dockerenv", "/run/.containerenv")
        .noneMatch(file -> Files.exists(Paths.get(file)))) {
      return false;
    }
    try {
      byte[] stat = Files.readAllBytes(Paths.get("/proc/self/stat"));
      // The name is followed by the state, the parent, the group and the session.
      return new String(stat, StandardCharsets.ISO_8859_1).matches("(?s).*\\) \\S \\d+ \\d+ 1 .*");
    } catch (IOException withoutProc) {
      return false;
    }
  }
}
