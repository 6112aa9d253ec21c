package io.ssgovern.spring.runtime;

import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.LogFactory;

/** Creates the starter's threads, which never keep a process alive. */
public final class Daemons {
  private Daemons() {}

  /** Returns a pool that starts each task at once, and drops tasks after its shutdown. */
  public static ThreadPoolExecutor pool(String name) {
    return new ThreadPoolExecutor(
        0,
        Integer.MAX_VALUE,
        1,
        TimeUnit.MINUTES,
        new SynchronousQueue<>(),
        named(name),
        new ThreadPoolExecutor.DiscardPolicy());
  }

  /** Returns a factory whose threads all have this name. */
  public static ThreadFactory named(String name) {
    return work -> {
      Thread thread = new Thread(work, name);
      thread.setDaemon(true);
      // Tomcat reports a leak for each thread that has inherited its class loader.
      thread.setContextClassLoader(Daemons.class.getClassLoader());
      return thread;
    };
  }

  /**
   * Returns a timer with one thread, which logs a task's failure, and drops tasks after its
   * shutdown.
   */
  public static ScheduledThreadPoolExecutor timer(String name) {
    return new ScheduledThreadPoolExecutor(1, named(name), new ThreadPoolExecutor.DiscardPolicy()) {
      @Override
      protected void afterExecute(Runnable task, Throwable alwaysNull) {
        Future<?> outcome = (Future<?>) task;
        try {
          if (outcome.isDone() && !outcome.isCancelled()) {
            outcome.get();
          }
        } catch (ExecutionException e) {
          LogFactory.getLog(Daemons.class).error("a task of " + name + " failed", e.getCause());
        } catch (InterruptedException e) {
          Thread.currentThread().interrupt();
        }
      }
    };
  }
}
