package io.ssgovern.spring.methods;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.Guarded;
import io.ssgovern.spring.GuardsAutoConfiguration;
import io.ssgovern.spring.Lanes;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import io.ssgovern.spring.rules.Rules;
import java.io.IOException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.net.SocketTimeoutException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.interceptor.ExposeInvocationInterceptor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.boot.test.util.TestPropertyValues;
import org.springframework.core.PriorityOrdered;
import org.springframework.util.ReflectionUtils;
import reactor.core.Disposable;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Methods under {@link Guarded}. Rules from a real node, and JSON answers, are in tests/compat. */
class GuardedTest extends Fixture {
  private static final String ONE_AT_A_TIME =
      "{'limits':[{'id':'db.limit#one','at':'callee','concurrency':1,'wait_s':%d,"
          + "'answer':{'status':429,'body':''}}]}";
  private static final String BREAKER =
      "{'breakers':[{'id':'db.breaker#1','level':'service','status':[%s],'errors':[%s],"
          + "'in_a_row':1,'of_at_least':1,'within_s':10,'probe_every_s':1,'never_more_than':1,"
          + "'open_for_s':%s,'longest_s':%3$s,'probe_calls':1}]}";

  static class Store {
    @Guarded(value = "db", failures = IOException.class)
    public String plain(Callable<String> work) throws Exception {
      return work.call();
    }

    @Guarded(value = "db", fallback = "guest")
    public String user(int id) {
      return "user " + id;
    }

    private String guest(int id, CallRefusedException refusal) {
      return id + " " + refusal.kind() + " " + refusal.rule();
    }

    @Guarded("db")
    public CompletableFuture<String> future(Supplier<CompletableFuture<String>> work) {
      return work.get();
    }

    @Guarded(value = "db", fallback = "spare")
    public Mono<String> mono(Mono<String> work) {
      return work;
    }

    Mono<String> spare(Mono<String> work) {
      return Mono.just("spare");
    }

    @Guarded("db")
    public Flux<String> flux(Flux<String> work) {
      return work;
    }
  }

  /** As a mapper of MyBatis, it has no class. */
  public interface Mapper {
    @Guarded(value = "db", fallback = "none")
    String find();

    default String none() {
      return "none";
    }
  }

  static class Mistakes {
    @Guarded("db")
    private void hidden() {}

    @Guarded("db")
    public final void fixed() {}

    @Guarded("db")
    public static void shared() {}

    @Guarded("my db")
    public void spaced() {}

    @Guarded("db")
    public Future<String> polled() {
      return null;
    }

    @Guarded(value = "db", fallback = "absent")
    public void misspelled(int id) {}

    @Guarded(value = "db", fallback = "numbers")
    public void parameters(int id) {}

    @Guarded(value = "db", fallback = "numbers")
    public List<String> result() {
      return null;
    }

    @Guarded(value = "db", fallback = "circle")
    public void circle() {}

    List<Integer> numbers() {
      return null;
    }
  }

  static class EarlyUser implements BeanPostProcessor, PriorityOrdered {
    EarlyUser(Store store) {}

    @Override
    public int getOrder() {
      return 0;
    }
  }

  @ParameterizedTest
  @CsvSource({
    "hidden,a private method",
    "fixed,a final method",
    "shared,a static method",
    "spaced,cannot be the service",
    "polled,return a CompletableFuture",
    "misspelled,`void absent(int)`",
    "parameters,`void numbers(int)`",
    "result,`java.util.List<java.lang.String> numbers()`",
    "circle,its own fallback"
  })
  void mistakeIsNamed(String name, String expected) {
    Method method = ReflectionUtils.findMethod(Mistakes.class, name, (Class<?>[]) null);
    String message =
        assertThrows(
                IllegalStateException.class,
                () -> new GuardedMethod(method, method.getAnnotation(Guarded.class)))
            .getMessage();
    assertTrue(message.contains("Mistakes." + name) && message.contains(expected), message);
  }

  @Test
  void mistakeInLazyBeanStopsTheStart() {
    context.registerBean(Mistakes.class, definition -> definition.setLazyInit(true));
    Exception error = assertThrows(IllegalStateException.class, () -> storeUnder("{}"));
    assertTrue(error.getMessage().contains("cannot take effect"), error::toString);
  }

  @Test
  void beanThatEscapesItsProxyStopsTheStart() {
    context.registerBean(EarlyUser.class, () -> new EarlyUser(context.getBean(Store.class)));
    Exception error = assertThrows(IllegalStateException.class, () -> storeUnder("{}"));
    assertTrue(error.getMessage().contains("@Lazy"), error::toString);
  }

  @Test
  @ExtendWith(OutputCaptureExtension.class)
  void withoutDiscoveryBeansStayAsTheyAreAndTheLogSaysSo(CapturedOutput log) {
    context.register(Store.class, GuardsAutoConfiguration.class);
    TestPropertyValues.of("spring.cloud.discovery.enabled=false").applyTo(context);
    context.refresh();
    assertSame(Store.class, context.getBean(Store.class).getClass());
    assertTrue(log.getAll().contains("has no effect: it needs spring.cloud.discovery.enabled"));
  }

  @ParameterizedTest
  @CsvSource({
    "'5xx',,java.io.IOException,true",
    "'5xx',,java.lang.IllegalStateException,false",
    "'5xx',,java.net.ConnectException,false",
    ",connect,java.net.ConnectException,true",
    ",timeout,java.net.SocketTimeoutException,true",
    ",timeout,java.io.IOException,false"
  })
  void onlyFailuresOpenTheBreaker(String status, String kind, Class<Exception> type, boolean opens)
      throws Exception {
    Store store = storeUnder(String.format(BREAKER, quoted(status), quoted(kind), 600));
    Exception own = type.getConstructor().newInstance();
    Callable<String> failing =
        () -> {
          throw own;
        };
    assertSame(own, assertThrows(type, () -> store.plain(failing)));
    assertEquals(opens ? "7 breaker db.breaker#1" : "user 7", store.user(7));
  }

  @Test
  void futureHoldsItsPlaceUntilItCompletes() throws Exception {
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 0));
    CompletableFuture<String> work = new CompletableFuture<>();
    final CompletableFuture<String> first = store.future(() -> work);
    assertEquals("limit", assertThrows(CallRefusedException.class, () -> store.plain(null)).kind());
    assertEquals("spare", store.mono(Mono.just("own")).block());
    assertTrue(
        store.future(null).handle((x, error) -> error instanceof CallRefusedException).get());
    work.complete("done");
    assertEquals("done", first.get());
    assertEquals("user 1", store.user(1));
  }

  @Test
  void waitingFutureBlocksNoThreadAndKeepsItsLane() throws Exception {
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 600));
    Disposable first = store.flux(Flux.never()).subscribe();
    Supplier<CompletableFuture<String>> work =
        () ->
            CompletableFuture.completedFuture(Lanes.current() + Schedulers.isInNonBlockingThread());
    CompletableFuture<String> second = Lanes.in("gray", () -> store.future(work));
    assertFalse(second.isDone());
    first.dispose();
    assertEquals("grayfalse", second.get());
  }

  @Test
  void innerAspectsFindTheirInvocation() throws Exception {
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 600));
    Disposable first = store.flux(Flux.never()).subscribe();
    CompletableFuture<String> second =
        store.future(
            () ->
                CompletableFuture.completedFuture(
                    ExposeInvocationInterceptor.currentInvocation().getMethod().getName()));
    first.dispose();
    assertEquals("future", second.get());
  }

  @Test
  void reactiveThreadIsRefusedInsteadOfWaiting() {
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 600));
    store.mono(Mono.never()).subscribe();
    Mono<String> user = Mono.fromSupplier(() -> store.user(1)).subscribeOn(Schedulers.parallel());
    assertEquals("1 limit db.limit#one", user.block());
  }

  @Test
  void eachSubscriptionIsOneCallAndReturnsItsPlace() {
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 0));
    Mono<String> unsubscribed = store.mono(Mono.just("own"));
    assertEquals("[own, own]", unsubscribed.repeat(1).collectList().block().toString());
    Mono<String> failing = store.mono(Mono.error(new IllegalStateException())).retry(2);
    assertThrows(IllegalStateException.class, failing::block);
    assertTrue(store.future(null).isCompletedExceptionally());
    assertEquals("user 1", store.user(1));
  }

  @Test
  void failedFutureOpensTheBreakerAndFirstElementClosesIt() throws Exception {
    Store store = storeUnder(String.format(BREAKER, "", "'timeout'", 0.2));
    CompletableFuture<String> work = new CompletableFuture<>();
    store.future(() -> work.thenApply(String::trim));
    work.completeExceptionally(new SocketTimeoutException());
    Flux<String> endless = Flux.just("own").concatWith(Flux.never());
    waitUntil(() -> "own".equals(store.flux(endless).onErrorReturn("refused").blockFirst()));
    // An open breaker would admit only one probe at a time.
    store.mono(Mono.never()).subscribe();
    assertEquals("user 1", store.user(1));
  }

  @Test
  void interfaceWithoutClassIsGuarded() {
    Object mapper =
        Proxy.newProxyInstance(
            getClass().getClassLoader(),
            new Class<?>[] {Mapper.class},
            (self, method, none) -> "hashCode".equals(method.getName()) ? 1 : method.getName());
    context.registerBean(Mapper.class, () -> (Mapper) mapper);
    Store store = storeUnder(String.format(ONE_AT_A_TIME, 0));
    assertEquals("find", context.getBean(Mapper.class).find());
    store.mono(Mono.never()).subscribe();
    assertEquals("none", context.getBean(Mapper.class).find());
  }

  private Store storeUnder(String rules) {
    context.register(Store.class, GuardsAutoConfiguration.class);
    start();
    Subscription db = context.getBean(Follower.class).follow("db");
    db.ready.join();
    db.block().configure(new Rules(Json.parse(rules.replace('\'', '"')), 0));
    return context.getBean(Store.class);
  }

  private static String quoted(String word) {
    return word == null ? "" : "'" + word + "'";
  }
}
