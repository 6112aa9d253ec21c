package io.ssgovern.spring.threads;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.alibaba.ttl.threadpool.TtlExecutors;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.Lanes;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.cloud.client.circuitbreaker.CircuitBreaker;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.cloud.client.circuitbreaker.ConfigBuilder;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.concurrent.ConcurrentTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** The lane follows work into other threads, and does not stay there. */
class ThreadsTest extends Fixture {
  @EnableAsync
  static class Jobs {
    @Async("own")
    public CompletableFuture<String> lane() {
      return CompletableFuture.completedFuture(Lanes.current());
    }
  }

  static class Pooled implements CircuitBreaker {
    @Override
    public <T> T run(Supplier<T> work, Function<Throwable, T> fallback) {
      return CompletableFuture.supplyAsync(work).exceptionally(fallback).join();
    }
  }

  static class Breakers extends CircuitBreakerFactory<Object, ConfigBuilder<Object>> {
    @Override
    public CircuitBreaker create(String id) {
      return new Pooled();
    }

    public Pooled concrete() {
      return new Pooled();
    }

    @Override
    protected ConfigBuilder<Object> configBuilder(String id) {
      return Object::new;
    }

    @Override
    public void configureDefault(Function<String, Object> defaults) {}
  }

  @Test
  void poolsOfTransmittableThreadLocalCarryTheLaneAndKeepNone() throws Exception {
    ExecutorService plain = Executors.newSingleThreadExecutor();
    ExecutorService wrapped = TtlExecutors.getTtlExecutorService(plain);
    try {
      assertEquals("gray", Lanes.in("gray", () -> wrapped.submit(() -> Lanes.current())).get());
      assertEquals("", plain.submit(() -> Lanes.current()).get());
    } finally {
      plain.shutdown();
    }
  }

  @Test
  void asyncCarriesTheLaneInAnyExecutorAndLeavesNoneBehind() throws Exception {
    ExecutorService own = Executors.newSingleThreadExecutor();
    context.registerBean(
        "own", ExecutorService.class, () -> own, bean -> bean.setDestroyMethodName("shutdown"));
    context.register(Jobs.class);
    start();
    Jobs jobs = context.getBean(Jobs.class);
    assertEquals("gray", Lanes.in("gray", jobs::lane).get());
    assertEquals("", own.submit(() -> Lanes.current()).get());
    assertEquals("", jobs.lane().get());
  }

  @Test
  void springsExecutorsCarryTheLaneAndKeepTheirOwnDecorator() {
    AtomicInteger decorated = new AtomicInteger();
    ThreadPoolTaskExecutor pool = new ThreadPoolTaskExecutor();
    pool.setTaskDecorator(
        task -> {
          decorated.incrementAndGet();
          return task;
        });
    context.registerBean("pool", Executor.class, () -> pool);
    context.registerBean("simple", Executor.class, () -> new SimpleAsyncTaskExecutor());
    Executor threads = task -> new Thread(task).start();
    context.registerBean("adapted", Executor.class, () -> new ConcurrentTaskExecutor(threads));
    start();
    for (Executor executor : context.getBeansOfType(Executor.class).values()) {
      Supplier<String> lane = () -> CompletableFuture.supplyAsync(Lanes::current, executor).join();
      assertEquals("gray", Lanes.in("gray", lane), executor.toString());
      assertEquals("", lane.get());
    }
    assertEquals(2, decorated.get());
  }

  @Test
  void breakersThreadsCarryTheLane() {
    context.registerBean(Breakers.class);
    start();
    Breakers factory = context.getBean(Breakers.class);
    for (CircuitBreaker breaker : new CircuitBreaker[] {factory.create("a"), factory.concrete()}) {
      assertEquals("gray", Lanes.in("gray", () -> breaker.run(Lanes::current)));
      assertEquals(
          "gray", Lanes.in("gray", () -> breaker.run(Lanes::current, Throwable::toString)));
      assertEquals("", breaker.run(Lanes::current));
    }
  }

  @Test
  void scheduledJobIsNotInTheLaneOfTheRequestThatSetItUp() throws Exception {
    context.registerBean(ThreadPoolTaskScheduler.class);
    start();
    ThreadPoolTaskScheduler scheduler = context.getBean(ThreadPoolTaskScheduler.class);
    // Boot 3.5 passes the decorator to its scheduler; Spring 5 has no such setter.
    BeanWrapperImpl properties = new BeanWrapperImpl(scheduler);
    if (properties.isWritableProperty("taskDecorator")) {
      properties.setPropertyValue("taskDecorator", context.getBean(TaskDecorator.class));
    }
    CompletableFuture<String> seen = new CompletableFuture<>();
    Runnable job = () -> seen.complete(Lanes.current());
    Lanes.in("gray", () -> scheduler.scheduleAtFixedRate(job, Instant.now(), Duration.ofDays(1)));
    assertEquals("", seen.get());
  }
}
