package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.internals.LibraryInternals;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.HttpURLConnection;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import org.springframework.http.HttpMethod;
import org.springframework.http.client.AbstractClientHttpRequestFactoryWrapper;
import org.springframework.http.client.ClientHttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Ends the socket reads of an attempt of RestTemplate or RestClient, which {@link AttemptTimer}
 * cannot interrupt.
 *
 * <p>Spring has time-outs only for a whole factory, and hides the real request from interceptors.
 * So this puts itself into the private field from which one call takes its factory, and changes
 * each request that it creates. A shorter time-out of the application stays.
 */
final class FactoryTimeouts implements ClientHttpRequestFactory {
  private static final LibraryInternals INTERNALS = LibraryInternals.REQUEST_FACTORIES;
  private static final String SPRING = "org.springframework.http.client.";
  private static final String FACTORY = "requestFactory";

  /** The clients of the last three wait for a future, so an interrupt is enough for them. */
  private static final Pattern KNOWN =
      Pattern.compile(
          Pattern.quote(SPRING)
              + "(Simple|HttpComponents|Jdk|Reactor|ReactorNetty)Client(Http)?RequestFactory");

  private static final Map<Class<?>, Boolean> IS_KNOWN = new ConcurrentHashMap<>();

  private final ClientHttpRequestFactory factory;
  private final Attempts call;
  private final AttemptTimer timer;

  private FactoryTimeouts(ClientHttpRequestFactory factory, Attempts call, AttemptTimer timer) {
    this.factory = factory;
    this.call = call;
    this.timer = timer;
  }

  /**
   * Returns the object from which an execution takes its factory, or null. Spring 7 chains lambdas,
   * of which the last has the factory. Before, the request has it.
   */
  static Object holderOf(Object execution) {
    if (execution == null || !execution.getClass().getName().startsWith(SPRING)) {
      return null;
    } else if (INTERNALS.read(execution, FACTORY) != null) {
      return execution;
    }
    Object request = INTERNALS.read(execution, "this$0");
    return holderOf(
        request == null ? INTERNALS.read(execution, ClientHttpRequestExecution.class) : request);
  }

  /** Returns a holder's factory without Spring's wrappers. */
  static Object innermostFactory(Object holder) {
    Object factory = factoryIn(holder);
    while (factory instanceof AbstractClientHttpRequestFactoryWrapper) {
      factory = INTERNALS.read(factory, FACTORY);
    }
    return factory;
  }

  /** A subclass of a known factory counts only if it leaves the creation of requests to Spring. */
  static boolean isKnown(Object factory) {
    return factory != null
        && IS_KNOWN.computeIfAbsent(
            factory.getClass(),
            type ->
                KNOWN
                    .matcher(
                        ClassUtils.getMethod(type, "createRequest", URI.class, HttpMethod.class)
                            .getDeclaringClass()
                            .getName())
                    .matches());
  }

  /** Applies the time-outs of a call to the requests of a holder's factory. */
  static void install(Object holder, Attempts call, AttemptTimer timer) {
    INTERNALS.write(holder, FACTORY, new FactoryTimeouts(factoryIn(holder), call, timer));
  }

  @Override
  public ClientHttpRequest createRequest(URI uri, HttpMethod method) throws IOException {
    ClientHttpRequest created = factory.createRequest(uri, method);
    long timeoutMs = call.timeoutMs();
    for (Object each = created;
        timeoutMs > 0 && each != null && each.getClass().getName().startsWith(SPRING);
        each = INTERNALS.read(each, "request")) {
      Object connection = INTERNALS.read(each, "connection");
      Object ofApache = INTERNALS.read(each, "httpRequest");
      if (connection instanceof HttpURLConnection) {
        HttpURLConnection simple = (HttpURLConnection) connection;
        simple.setConnectTimeout(shorter(simple.getConnectTimeout(), timeoutMs));
        simple.setReadTimeout(shorter(simple.getReadTimeout(), timeoutMs));
      } else if (ofApache != null) {
        Method abort = ClassUtils.getMethod(ofApache.getClass(), "abort");
        timer.onExpiry(() -> ReflectionUtils.invokeMethod(abort, ofApache));
      }
    }
    return created;
  }

  /** 0 stands for no limit. */
  private static int shorter(int ownMs, long timeoutMs) {
    return (int) Math.min(timeoutMs, ownMs > 0 ? ownMs : Integer.MAX_VALUE);
  }

  /** An earlier interceptor may run the same execution twice. */
  private static ClientHttpRequestFactory factoryIn(Object holder) {
    Object held = INTERNALS.read(holder, FACTORY);
    return held instanceof FactoryTimeouts
        ? ((FactoryTimeouts) held).factory
        : (ClientHttpRequestFactory) held;
  }
}
