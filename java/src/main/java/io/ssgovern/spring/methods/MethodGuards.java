package io.ssgovern.spring.methods;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.Guarded;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.methods.GuardedMethod.Shape;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.nodes.Subscription;
import io.ssgovern.spring.records.SentCall;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.threads.CallContextHolder;
import io.ssgovern.spring.threads.Waits;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Map;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.reactivestreams.Publisher;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.interceptor.ExposeInvocationInterceptor;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.function.SingletonSupplier;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/**
 * Runs the calls of {@link Guarded} methods through the guard of their name.
 *
 * <p>Invariants: a method's own exception always reaches its caller, every call that begins is
 * ended, and no reactive thread waits.
 */
final class MethodGuards implements MethodInterceptor {
  private final Supplier<Follower> follower;
  private final RuleAnswers answers;
  private final Map<Method, GuardedMethod> methods = new ConcurrentHashMap<>();

  /** Looks beans up later, because an advisor is created before most post-processors. */
  MethodGuards(BeanFactory beans) {
    follower = SingletonSupplier.of(() -> beans.getBean(Follower.class));
    answers = new RuleAnswers(beans);
  }

  @Override
  public Object invoke(MethodInvocation invocation) throws Throwable {
    GuardedMethod method = methodOf(invocation);
    Subscription subscription = follower.get().follow(method.name);
    if (method.shape == Shape.PLAIN) {
      return callBlocking(method, subscription, invocation);
    }
    CallContext ofThread = CallContextHolder.context();
    Flux<Object> results =
        subscription
            .whenReady()
            .thenMany(
                Flux.deferContextual(
                    view ->
                        callReactive(
                            method,
                            subscription,
                            invocation,
                            CallContextHolder.context(view, ofThread))));
    if (method.shape == Shape.FLUX) {
      return results;
    }
    return method.shape == Shape.MONO
        ? results.singleOrEmpty()
        : results.singleOrEmpty().toFuture();
  }

  private Object callBlocking(
      GuardedMethod method, Subscription subscription, MethodInvocation invocation)
      throws Throwable {
    boolean mayWait = !Schedulers.isInNonBlockingThread();
    if (mayWait) {
      subscription.awaitReady();
    }
    GuardedCall call = begin(method, subscription, invocation, CallContextHolder.context());
    if (mayWait) {
      Waits.block(call);
    } else {
      call.skipWaits();
    }
    if (call.refusal() != null) {
      return substitute(method, call, invocation);
    }
    try {
      Object result = invocation.proceed();
      call.end(200, null);
      return result;
    } catch (Throwable error) {
      method.end(call, error);
      throw error;
    }
  }

  /**
   * Each subscription is a call. It ends before its subscriber, which may retry, has the signal.
   */
  private Flux<Object> callReactive(
      GuardedMethod method,
      Subscription subscription,
      MethodInvocation invocation,
      CallContext context) {
    GuardedCall call = begin(method, subscription, invocation, context);
    Mono<Void> admitted = Waits.reactive(call);
    if (method.shape == Shape.FUTURE && call.ticket() != null) {
      // Such a method may block before it returns its future.
      admitted = admitted.publishOn(Schedulers.boundedElastic());
    }
    AtomicBoolean hasAnswered = new AtomicBoolean();
    return admitted
        .thenMany(
            Flux.defer(
                () -> CallContextHolder.within(context, () -> run(method, call, invocation))))
        .doOnNext(value -> hasAnswered.set(true))
        .doOnComplete(() -> call.end(200, null))
        .doOnError(error -> method.end(call, error))
        .doOnCancel(
            () -> {
              // Otherwise a breaker would never close for callers that read only a first element.
              if (hasAnswered.get()) {
                call.end(200, null);
              }
              call.end();
            });
  }

  private Flux<Object> run(GuardedMethod method, GuardedCall call, MethodInvocation invocation) {
    try {
      Object result =
          call.refusal() == null ? proceedLater(invocation) : substitute(method, call, invocation);
      return Flux.from(
          result instanceof CompletionStage
              ? Mono.fromCompletionStage((CompletionStage<?>) result)
              : result == null ? Mono.empty() : (Publisher<?>) result);
    } catch (Throwable error) {
      return Flux.error(error);
    }
  }

  /** The application's aspects look for the invocation in the thread, which it has left by now. */
  private static Object proceedLater(MethodInvocation invocation) throws Throwable {
    return ExposeInvocationInterceptor.INSTANCE.invoke(
        ((ProxyMethodInvocation) invocation).invocableClone());
  }

  private GuardedCall begin(
      GuardedMethod method,
      Subscription subscription,
      MethodInvocation invocation,
      CallContext context) {
    Facts.Message message = method.messageFor(invocation.getArguments());
    Facts facts =
        new Facts(message, follower.get().caller.name, follower.get().caller.labels, context.lane);
    SentCall record =
        follower
            .get()
            .recorder
            .send(context.span, method.name, method.message, method.message.rpc(), context.lane);
    return subscription.block().begin(facts).recordedIn(record);
  }

  /** The rule's own answer comes first, because an operator has chosen it for this occasion. */
  private Object substitute(GuardedMethod method, GuardedCall call, MethodInvocation invocation)
      throws Throwable {
    call.end();
    Refusal refusal = call.refusal();
    Object answer = answers.of(refusal, method);
    if (answer == RuleAnswers.NONE) {
      return method.fallBack(
          invocation.getThis(),
          invocation.getArguments(),
          new CallRefusedException(refusal.describe(method.name), refusal.kind, refusal.rule));
    }
    return method.shape == Shape.PLAIN ? answer : Mono.justOrEmpty(answer);
  }

  private GuardedMethod methodOf(MethodInvocation invocation) {
    Method called = invocation.getMethod();
    Class<?> type = invocation.getThis() == null ? null : invocation.getThis().getClass();
    // A mapper or a repository is only a proxy, so its interface has the fallback.
    boolean isProxy = type == null || Proxy.isProxyClass(type);
    return methods.computeIfAbsent(
        isProxy ? called : AopUtils.getMostSpecificMethod(called, type),
        specific ->
            new GuardedMethod(
                specific, AnnotatedElementUtils.findMergedAnnotation(specific, Guarded.class)));
  }
}
