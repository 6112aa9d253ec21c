package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.internals.LibraryInternals;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.HttpURLConnection;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import okhttp3.Interceptor;
import okhttp3.OkHttpClient;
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

  /** An interrupt alone ends a request of the JDK's client and of Reactor Netty. */
  private static final Pattern KNOWN =
      Pattern.compile(
          Pattern.quote(SPRING)
              + "(Simple|HttpComponents|OkHttp3|Jetty|Jdk|Reactor|ReactorNetty)"
              + "Client(Http)?RequestFactory");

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
      limit(each, timeoutMs);
    }
    return created;
  }

  private void limit(Object request, long timeoutMs) {
    String name = request.getClass().getName().substring(SPRING.length());
    if (name.startsWith("Simple")) {
      HttpURLConnection simple = (HttpURLConnection) INTERNALS.read(request, "connection");
      simple.setConnectTimeout(shorter(simple.getConnectTimeout(), timeoutMs));
      simple.setReadTimeout(shorter(simple.getReadTimeout(), timeoutMs));
    } else if (name.startsWith("HttpComponents")) {
      Object own = INTERNALS.read(request, "httpRequest");
      Method abort = ClassUtils.getMethod(own.getClass(), "abort");
      timer.onExpiry(() -> ReflectionUtils.invokeMethod(abort, own));
    } else if (name.startsWith("Jetty")) {
      // An interrupt ends the wait, but the request would keep its pooled connection.
      Object own = INTERNALS.read(request, "request");
      Method abort = ClassUtils.getMethod(own.getClass(), "abort", Throwable.class);
      timer.onExpiry(() -> ReflectionUtils.invokeMethod(abort, own, new SocketTimeoutException()));
    } else if (name.startsWith("OkHttp3")) {
      INTERNALS.write(
          request, "client", OkHttp.cancelledBy(timer, INTERNALS.read(request, "client")));
    }
  }

  /** A class of its own, because the application may lack OkHttp. */
  private static final class OkHttp {
    /** Returns a client with the same connections. OkHttp's own timeouts would also cut a body. */
    static Object cancelledBy(AttemptTimer timer, Object client) {
      OkHttpClient.Builder copy = ((OkHttpClient) client).newBuilder();
      Interceptor first =
          chain -> {
            timer.onExpiry(chain.call()::cancel);
            return chain.proceed(chain.request());
          };
      copy.interceptors().add(0, first);
      return copy.build();
    }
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
