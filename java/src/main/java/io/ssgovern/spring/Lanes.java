package io.ssgovern.spring;

import java.util.function.Supplier;
import org.reactivestreams.Publisher;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Hooks;
import reactor.core.publisher.Mono;
import reactor.util.context.Context;
import reactor.util.context.ContextView;

/** The lane of the request that is being served, which its calls pass on. */
public final class Lanes {
  private static final ThreadLocal<CallContext> CURRENT = new ThreadLocal<>();

  static {
    // A chain of WebClient calls leaves the servlet's thread after its first response.
    Hooks.onLastOperator(Lanes.class.getName(), Lanes::withThreadsContext);
  }

  private Lanes() {}

  /** Returns the lane of this thread's request; "" if it has none. */
  public static String current() {
    return context().lane;
  }

  /** Returns the lane of a reactive request; "" if it has none. */
  public static String current(ContextView view) {
    return context(view, context()).lane;
  }

  /** Sends the calls of some work, and those that they cause, through a lane; "" for none. */
  public static <T> T in(String lane, Supplier<T> work) {
    if (!lane.isEmpty() && !CallContext.IS_LANE.test(lane)) {
      throw new IllegalArgumentException("a lane has up to 64 letters, digits, '.', '_' and '-'");
    }
    return within(context().inLane(lane), work);
  }

  /** Binds a task to this thread's lane, to run it in another thread. Fits a TaskDecorator. */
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

  static <T> T within(CallContext context, Supplier<T> work) {
    CallContext before = swap(context);
    try {
      return work.get();
    } finally {
      swap(before);
    }
  }

  static CallContext context() {
    CallContext found = CURRENT.get();
    return found == null ? CallContext.NONE : found;
  }

  static CallContext context(ContextView view, CallContext otherwise) {
    return view.getOrDefault(CallContext.class, otherwise);
  }

  /** Sets this thread's context, and returns the one to restore. Null stands for none. */
  static CallContext swap(CallContext context) {
    CallContext before = CURRENT.get();
    CURRENT.set(context);
    return before;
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
