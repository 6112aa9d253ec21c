package io.ssgovern.spring.clients;

import java.util.function.Function;
import java.util.function.Supplier;
import org.springframework.cloud.client.circuitbreaker.CircuitBreaker;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.cloud.client.circuitbreaker.ConfigBuilder;

/**
 * Runs the fallbacks of Feign's clients, which Spring ignores unless it finds such a factory. It
 * has no breaker, time-out or thread of its own, because rules decide which calls fail.
 *
 * <p>Not final, because the starter wraps every such factory in a subclass.
 */
public class FeignFallbacks extends CircuitBreakerFactory<Object, ConfigBuilder<Object>> {
  private static final CircuitBreaker DIRECT =
      new CircuitBreaker() {
        /** A client without a fallback keeps its exceptions. */
        @Override
        public <T> T run(Supplier<T> work) {
          try {
            return work.get();
          } catch (RuntimeException e) {
            throw FeignFallbacks.<RuntimeException>unchecked(unwrapped(e));
          }
        }

        @Override
        public <T> T run(Supplier<T> work, Function<Throwable, T> fallback) {
          try {
            return work.get();
          } catch (RuntimeException e) {
            return run(() -> fallback.apply(unwrapped(e)));
          }
        }
      };

  @Override
  public CircuitBreaker create(String id) {
    return DIRECT;
  }

  @Override
  protected ConfigBuilder<Object> configBuilder(String id) {
    throw unconfigurable();
  }

  @Override
  public void configureDefault(Function<String, Object> configuration) {
    throw unconfigurable();
  }

  /** Returns the checked exception that Spring has wrapped to pass it through a breaker. */
  private static Throwable unwrapped(RuntimeException thrown) {
    StackTraceElement[] frames = thrown.getStackTrace();
    boolean isWrapper =
        thrown.getCause() != null
            && frames.length > 0
            && frames[0].getClassName().endsWith(".FeignCircuitBreakerInvocationHandler");
    return isWrapper ? thrown.getCause() : thrown;
  }

  /** The client's proxy then checks that its method declares the exception, as it does in Feign. */
  @SuppressWarnings("unchecked")
  private static <E extends Throwable> E unchecked(Throwable thrown) throws E {
    throw (E) thrown;
  }

  private static UnsupportedOperationException unconfigurable() {
    return new UnsupportedOperationException("this factory has no settings: write a breaker rule");
  }
}
