package io.ssgovern.spring.clients;

import io.ssgovern.spring.internals.LibraryInternals;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.LogFactory;

/**
 * Warns if Apache HttpClient retries underneath a rule, because the two numbers multiply.
 *
 * <p>Apache's client has no method that reports its retries, so this follows private fields to its
 * chain of handlers. A client of another shape causes no warning.
 */
public final class ApacheRetries {
  /** In Spring's factories, in Feign's clients, and in Apache's versions 4 and 5. */
  private static final String[] LINKS =
      "requestFactory delegate client httpClient execChain handler next requestExecutor".split(" ");

  private static final int DEPTH_MAX = 16;
  private static final int SERVICES_MAX = 256;

  private final String library;
  private final Set<String> checked = ConcurrentHashMap.newKeySet();

  public ApacheRetries(String library) {
    this.library = library;
    LibraryInternals.APACHE_RETRIES.check();
  }

  /** Checks the first call of each sender, a request factory or a Feign client, to each service. */
  public void maybeWarn(String service, Object sender) {
    boolean isFirst =
        service != null
            && checked.size() < SERVICES_MAX
            && checked.add(service + " " + System.identityHashCode(sender));
    if (isFirst && areOn(sender)) {
      LogFactory.getLog(ApacheRetries.class)
          .warn(
              library
                  + " calls "
                  + service
                  + " through Apache HttpClient, whose own retries multiply with those of call"
                  + " rules: build that client with disableAutomaticRetries()");
    }
  }

  static boolean areOn(Object sender) {
    return leadsToRetries(sender, DEPTH_MAX);
  }

  private static boolean leadsToRetries(Object from, int depth) {
    if (from == null || depth == 0 || from.getClass().getName().startsWith("java.")) {
      return false;
    }
    if (from.getClass().getName().matches("org[.]apache[.].*RetryExec")) {
      return true;
    }
    for (String link : LINKS) {
      if (leadsToRetries(read(from, link), depth - 1)) {
        return true;
      }
    }
    return false;
  }

  private static Object read(Object from, String name) {
    try {
      return LibraryInternals.APACHE_RETRIES.read(from, name);
    } catch (RuntimeException | LinkageError closedOrIncomplete) {
      // A warning must never fail a call, and the JDK's own clients are closed to reflection.
      return null;
    }
  }
}
