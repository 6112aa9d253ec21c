package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.internals.LibraryInternals;
import java.util.concurrent.ScheduledFuture;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.core.task.support.TaskExecutorAdapter;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ConcurrentTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;

/** Carries the lane into the tasks of Spring's executor beans, beside their own decorators. */
public final class ExecutorLanes implements BeanPostProcessor {
  private final boolean canReadDecorators = LibraryInternals.TASK_DECORATORS.check();

  /** Binds a task to this thread's lane, if there is one. */
  public static Runnable decorate(Runnable task) {
    // A scheduled job outlives the request that set it up, and a priority queue compares its tasks.
    boolean staysBare = task instanceof ScheduledFuture || task instanceof Comparable;
    return staysBare || CallContextHolder.context() == CallContext.NONE
        ? task
        : CallContextHolder.carry(task);
  }

  /** Before initialization, because a pool reads its decorator then. */
  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (canReadDecorators && !(bean instanceof TaskScheduler)) {
      addTo(
          bean instanceof ConcurrentTaskExecutor
              ? LibraryInternals.TASK_DECORATORS.read(bean, "adaptedExecutor")
              : bean);
    }
    return bean;
  }

  private static void addTo(Object executor) {
    if (executor instanceof ThreadPoolTaskExecutor) {
      ((ThreadPoolTaskExecutor) executor).setTaskDecorator(aroundDecoratorOf(executor));
    } else if (executor instanceof SimpleAsyncTaskExecutor) {
      ((SimpleAsyncTaskExecutor) executor).setTaskDecorator(aroundDecoratorOf(executor));
    } else if (executor instanceof TaskExecutorAdapter) {
      ((TaskExecutorAdapter) executor).setTaskDecorator(aroundDecoratorOf(executor));
    }
  }

  private static TaskDecorator aroundDecoratorOf(Object executor) {
    TaskDecorator own =
        (TaskDecorator) LibraryInternals.TASK_DECORATORS.read(executor, "taskDecorator");
    return task -> decorate(own == null ? task : own.decorate(task));
  }
}
