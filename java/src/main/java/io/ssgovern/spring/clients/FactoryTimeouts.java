package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.runtime.Daemons;
import java.io.IOException;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.net.HttpURLConnection;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ScheduledFuture;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.LogFactory;
import org.springframework.http.HttpMethod;
import org.springframework.http.client.AbstractClientHttpRequestFactoryWrapper;
import org.springframework.http.client.ClientHttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Sets the time-out of one attempt of RestTemplate or RestClient, on the request factories that it
 * knows.
 *
 * <p>Spring has time-outs only for a whole factory, and hides the real request from interceptors.
 * So this puts itself into the private field from which one call takes its factory, and changes
 * each request that it creates. A shorter time-out of the application stays.
 */
final class FactoryTimeouts implements ClientHttpRequestFactory, AutoCloseable {
  private static final String SPRING = "org.springframework.http.client.";
  private static final String FACTORY = "requestFactory";

  /** The field of each known request that leads to its time-out. */
  private static final Map<String, Field> FIELDS = new HashMap<>();

  /** Every call looks for the same few fields, and a search by reflection is slow. */
  private static final Map<Class<?>, Map<String, Optional<Field>>> OPENED =
      new ConcurrentHashMap<>();

  private static final Map<Class<?>, Optional<Field>> OF_FACTORIES = new ConcurrentHashMap<>();

  private static final ScheduledThreadPoolExecutor TIMER =
      new ScheduledThreadPoolExecutor(1, Daemons.named("ssgovern-timeout"));

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
    know("Simple", "SimpleBuffering", "connection", "HttpURLConnection");
    know("Simple", "Simple", "connection", "HttpURLConnection");
    know("Jdk", "Jdk", "timeout", "Duration");
    know("Reactor", "Reactor", "exchangeTimeout", "Duration");
    know("HttpComponents", "HttpComponents", "httpRequest", "HttpUriRequest|ClassicHttpRequest");
  }

  private final ClientHttpRequestFactory factory;
  private final Field field;
  private final Attempts call;
  private ScheduledFuture<?> abortion;
  private long endsNs;
  private long timeoutMs;

  private FactoryTimeouts(ClientHttpRequestFactory factory, Field field, Attempts call) {
    this.factory = factory;
    this.field = field;
    this.call = call;
  }

  /** Returns the object from which an execution takes its factory, if that is a known one. */
  static Object holderOf(ClientHttpRequestExecution execution) {
    Object holder = endOf(execution);
    return holder == null || fieldFor(factoryIn(holder)) == null ? null : holder;
  }

  /** Applies the time-outs of a call to the requests of a holder's factory. */
  static FactoryTimeouts install(Object holder, Attempts call) {
    ClientHttpRequestFactory own = factoryIn(holder);
    FactoryTimeouts timed = new FactoryTimeouts(own, fieldFor(own), call);
    ReflectionUtils.setField(open(holder.getClass(), FACTORY), holder, timed);
    return timed;
  }

  @Override
  public ClientHttpRequest createRequest(URI uri, HttpMethod method) throws IOException {
    ClientHttpRequest created = factory.createRequest(uri, method);
    timeoutMs = call.timeoutMs();
    Object real = created;
    while (real != null && !field.getDeclaringClass().isInstance(real)) {
      real = read(real, "request");
    }
    if (timeoutMs > 0 && real != null) {
      endsNs = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMs);
      limit(real, ReflectionUtils.getField(field, real));
    }
    return created;
  }

  /** Returns a time-out for an attempt that was cut, because each library throws something else. */
  SocketTimeoutException timeoutOf(Exception failure) {
    if (timeoutMs == 0
        || System.nanoTime() - endsNs < 0
        || "connect".equals(Failures.kindOf(failure))) {
      return null;
    }
    SocketTimeoutException late =
        new SocketTimeoutException(Failures.timeoutMessage(call.service, timeoutMs));
    late.addSuppressed(failure);
    return late;
  }

  /** Ends an attempt's time, because its response has begun or it has failed. */
  @Override
  public void close() {
    timeoutMs = 0;
    if (abortion != null) {
      abortion.cancel(false);
    }
  }

  private void limit(Object request, Object held) {
    if (held instanceof HttpURLConnection) {
      HttpURLConnection connection = (HttpURLConnection) held;
      connection.setConnectTimeout(shorter(connection.getConnectTimeout()));
      connection.setReadTimeout(shorter(connection.getReadTimeout()));
    } else if (field.getType() == Duration.class) {
      long ownMs = held == null ? 0 : ((Duration) held).toMillis();
      ReflectionUtils.setField(field, request, Duration.ofMillis(shorter(ownMs)));
    } else {
      Method abort = ClassUtils.getMethod(held.getClass(), "abort");
      abortion =
          TIMER.schedule(
              () -> ReflectionUtils.invokeMethod(abort, held), timeoutMs, TimeUnit.MILLISECONDS);
    }
  }

  /** 0 stands for no limit. */
  private int shorter(long ownMs) {
    return (int) Math.min(Math.min(timeoutMs, Integer.MAX_VALUE), ownMs > 0 ? ownMs : timeoutMs);
  }

  /** A subclass of a known factory counts only if it leaves the creation of requests to Spring. */
  private static Field fieldFor(ClientHttpRequestFactory outer) {
    Object factory = outer;
    while (factory instanceof AbstractClientHttpRequestFactoryWrapper) {
      factory = read(factory, FACTORY);
    }
    // Spring 5 creates other requests if it does not buffer their bodies.
    if (factory == null || Boolean.FALSE.equals(read(factory, "bufferRequestBody"))) {
      return null;
    }
    return OF_FACTORIES
        .computeIfAbsent(factory.getClass(), FactoryTimeouts::findField)
        .orElse(null);
  }

  private static Optional<Field> findField(Class<?> factory) {
    Method create =
        ReflectionUtils.findMethod(factory, "createRequest", URI.class, HttpMethod.class);
    return Optional.ofNullable(create).map(each -> FIELDS.get(each.getDeclaringClass().getName()));
  }

  /** Spring 7 chains lambdas, of which the last has the factory. Before, the request has it. */
  private static Object endOf(Object execution) {
    if (execution == null || !execution.getClass().getName().startsWith(SPRING)) {
      return null;
    } else if (open(execution.getClass(), FACTORY) != null) {
      return execution;
    }
    Field next =
        ReflectionUtils.findField(execution.getClass(), null, ClientHttpRequestExecution.class);
    return endOf(read(execution, next == null ? "this$0" : next.getName()));
  }

  /** An earlier interceptor may run the same execution twice. */
  private static ClientHttpRequestFactory factoryIn(Object holder) {
    Object held = read(holder, FACTORY);
    return held instanceof FactoryTimeouts
        ? ((FactoryTimeouts) held).factory
        : (ClientHttpRequestFactory) held;
  }

  private static void know(String factory, String request, String name, String types) {
    String type = SPRING + request + "ClientHttpRequest";
    try {
      Field found =
          ClassUtils.isPresent(type, null)
              ? open(ClassUtils.resolveClassName(type, null), name)
              : null;
      if (found != null && found.getType().getSimpleName().matches(types)) {
        FIELDS.put(SPRING + factory + "ClientHttpRequestFactory", found);
      }
    } catch (IllegalStateException | LinkageError withoutItsLibrary) {
      LogFactory.getLog(FactoryTimeouts.class).debug("cannot use " + type, withoutItsLibrary);
    }
  }

  private static Object read(Object from, String name) {
    Field found = open(from.getClass(), name);
    return found == null ? null : ReflectionUtils.getField(found, from);
  }

  private static Field open(Class<?> type, String name) {
    Map<String, Optional<Field>> known =
        OPENED.computeIfAbsent(type, any -> new ConcurrentHashMap<>());
    Optional<Field> found = known.get(name);
    if (found == null) {
      found = Optional.ofNullable(ReflectionUtils.findField(type, name));
      found.ifPresent(ReflectionUtils::makeAccessible);
      known.put(name, found);
    }
    return found.orElse(null);
  }
}
