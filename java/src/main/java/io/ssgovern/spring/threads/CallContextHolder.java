package io.ssgovern.spring.threads;

import com.alibaba.ttl.TransmittableThreadLocal;
import io.ssgovern.spring.calls.CallContext;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.reactivestreams.Publisher;
import org.springframework.util.ClassUtils;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Hooks;
import reactor.core.publisher.Mono;
import reactor.util.context.Context;
import reactor.util.context.ContextView;

/** Holds the context of the request that is being served, in its thread or in Reactor's context. */
public final class CallContextHolder {
  private static final String TTL = "com.alibaba.ttl.TransmittableThreadLocal";
  private static final ThreadLocal<CallContext> CURRENT = new ThreadLocal<>();

  static {
    // A chain of WebClient calls leaves the servlet's thread after its first response.
    Hooks.onLastOperator(CallContextHolder.class.getName(), CallContextHolder::withThreadsContext);
    if (ClassUtils.isPresent(TTL, CallContextHolder.class.getClassLoader())) {
      registerWithTtl();
    }
  }

  private CallContextHolder() {}

  /** Runs some work in a context. Null stands for none. */
  public static <T> T within(CallContext context, Supplier<T> work) {
    CallContext before = swap(context);
    try {
      return work.get();
    } finally {
      swap(before);
    }
  }

  public static CallContext context() {
    CallContext found = CURRENT.get();
    return found == null ? CallContext.NONE : found;
  }

  public static CallContext context(ContextView view, CallContext otherwise) {
    return view.getOrDefault(CallContext.class, otherwise);
  }

  /** Sets this thread's context, and returns the one to restore. Null stands for none. */
  public static CallContext swap(CallContext context) {
    CallContext before = CURRENT.get();
    CURRENT.set(context);
    return before;
  }

  /** Binds a task to this thread's context, to run it in another thread. */
  public static Runnable carry(Runnable task) {
    CallContext captured = CURRENT.get();
    return () -> {
      CallContext before = swap(captured);
      try {
        task.run();
      } finally {
        swap(before);
      }
    };
  }

  /** Each task that TransmittableThreadLocal wraps then runs in its submitter's context. */
  private static void registerWithTtl() {
    try {
      TransmittableThreadLocal.Transmitter.registerThreadLocalWithShadowCopier(CURRENT);
    } catch (LinkageError e) {
      LogFactory.getLog(CallContextHolder.class)
          .warn(
              "the tasks of TransmittableThreadLocal lose their lane: upgrade it to 2.11 or later");
    }
  }

  private static Publisher<Object> withThreadsContext(Publisher<Object> source) {
    CallContext found = CURRENT.get();
    if (found != null && source instanceof Mono) {
      return ((Mono<Object>) source).contextWrite(context -> withDefault(context, found));
    } else if (found != null && source instanceof Flux) {
      return ((Flux<Object>) source).contextWrite(context -> withDefault(context, found));
    }
    return source;
  }

  private static Context withDefault(Context context, CallContext found) {
    return context.hasKey(CallContext.class) ? context : context.put(CallContext.class, found);
  }
}
