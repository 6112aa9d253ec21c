package io.ssgovern.spring.threads;

import io.ssgovern.spring.calls.CallContext;
import java.lang.reflect.Field;
import java.util.concurrent.ScheduledFuture;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.core.task.support.TaskExecutorAdapter;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ConcurrentTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.util.ReflectionUtils;

/** Carries the lane into the tasks of Spring's executor beans, beside their own decorators. */
public final class ExecutorLanes implements BeanPostProcessor {
  private static final Log LOG = LogFactory.getLog(ExecutorLanes.class);

  /** Binds a task to this thread's lane, if there is one. */
  public static Runnable decorate(Runnable task) {
    // A scheduled job outlives the request that set it up, and a priority queue compares its tasks.
    boolean staysBare = task instanceof ScheduledFuture || task instanceof Comparable;
    return staysBare || Current.context() == CallContext.NONE ? task : Current.carry(task);
  }

  /** Before initialization, because a pool reads its decorator then. */
  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    try {
      if (!(bean instanceof TaskScheduler)) {
        addTo(bean instanceof ConcurrentTaskExecutor ? read(bean, "adaptedExecutor") : bean);
      }
    } catch (NoSuchFieldException e) {
      LOG.warn(
          "the tasks of " + name + " lose their lane unless its decorator calls Lanes.carry", e);
    }
    return bean;
  }

  private static void addTo(Object executor) throws NoSuchFieldException {
    if (executor instanceof ThreadPoolTaskExecutor) {
      ((ThreadPoolTaskExecutor) executor).setTaskDecorator(aroundDecoratorOf(executor));
    } else if (executor instanceof SimpleAsyncTaskExecutor) {
      ((SimpleAsyncTaskExecutor) executor).setTaskDecorator(aroundDecoratorOf(executor));
    } else if (executor instanceof TaskExecutorAdapter) {
      ((TaskExecutorAdapter) executor).setTaskDecorator(aroundDecoratorOf(executor));
    }
  }

  private static TaskDecorator aroundDecoratorOf(Object executor) throws NoSuchFieldException {
    TaskDecorator own = (TaskDecorator) read(executor, "taskDecorator");
    return task -> decorate(own == null ? task : own.decorate(task));
  }

  /** Spring's executors have a setter for the decorator, but no getter. */
  private static Object read(Object executor, String name) throws NoSuchFieldException {
    Class<?> type = executor.getClass();
    while (!type.getName().startsWith("org.springframework.")) {
      type = type.getSuperclass();
    }
    Field field = ReflectionUtils.findField(type, name);
    if (field == null) {
      throw new NoSuchFieldException(name);
    }
    ReflectionUtils.makeAccessible(field);
    return ReflectionUtils.getField(field, executor);
  }
}
