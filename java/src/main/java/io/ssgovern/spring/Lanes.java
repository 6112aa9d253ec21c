package io.ssgovern.spring;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.threads.CallContextHolder;
import java.util.function.Supplier;
import reactor.util.context.ContextView;

/** The lane of the request that is being served, which its calls pass on. */
public final class Lanes {

  private Lanes() {}

  /** Returns the lane of this thread's request; "" if it has none. */
  public static String current() {
    return CallContextHolder.context().lane;
  }

  /** Returns the lane of a reactive request; "" if it has none. */
  public static String current(ContextView view) {
    return CallContextHolder.context(view, CallContextHolder.context()).lane;
  }

  /** Sends the calls of some work, and those that they cause, through a lane; "" for none. */
  public static <T> T in(String lane, Supplier<T> work) {
    if (!lane.isEmpty() && !CallContext.IS_LANE.test(lane)) {
      throw new IllegalArgumentException("a lane has up to 64 letters, digits, '.', '_' and '-'");
    }
    return CallContextHolder.within(CallContextHolder.context().inLane(lane), work);
  }

  /** Binds a task to this thread's lane, to run it in another thread. Fits a TaskDecorator. */
  public static Runnable carry(Runnable task) {
    return CallContextHolder.carry(task);
  }
}
