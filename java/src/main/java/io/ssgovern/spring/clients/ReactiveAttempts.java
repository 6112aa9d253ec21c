package io.ssgovern.spring.clients;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.rules.Answer;
import java.time.Duration;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.function.ToLongFunction;
import reactor.core.publisher.Mono;

/** Sends the attempts of a reactive client. The balancer finds them in Reactor's context. */
public final class ReactiveAttempts {
  private ReactiveAttempts() {}

  /**
   * Returns the response of the last attempt or of a rule, or the last error.
   *
   * @param send sends one attempt through Spring's balancer
   * @param report passes a response to {@link Attempts#answered}, and releases it before a retry
   */
  public static <R> Mono<R> run(
      Attempts call,
      BodyCopy body,
      Supplier<Mono<R>> send,
      ToLongFunction<R> report,
      Function<Answer, R> substitute) {
    // The call ends before its result is passed on, which may start the next call at once.
    return repeat(call, body, send, report)
        .doOnSuccess(response -> call.end())
        .doOnCancel(call::end)
        .onErrorResume(
            error -> {
              call.end();
              Answer answer = call.substitute();
              return answer == null ? Mono.error(error) : Mono.just(substitute.apply(answer));
            });
  }

  private static <R> Mono<R> repeat(
      Attempts call, BodyCopy body, Supplier<Mono<R>> send, ToLongFunction<R> report) {
    Function<Long, Mono<R>> retry =
        pauseMs ->
            Mono.delay(Duration.ofMillis(pauseMs)).flatMap(any -> repeat(call, body, send, report));
    return Mono.defer(send)
        .contextWrite(context -> context.put(Attempts.class, call))
        .map(
            response -> {
              long pauseMs = report.applyAsLong(response);
              return pauseMs == Attempts.NO_RETRY ? Mono.just(response) : retry.apply(pauseMs);
            })
        .onErrorResume(
            error -> {
              // An unsent body is lost too if the client has begun to read it.
              boolean hasBody = body.isAvailable();
              long pauseMs = call.failed(Failures.kindOf(error), hasBody);
              return pauseMs == Attempts.NO_RETRY || !hasBody
                  ? Mono.error(error)
                  : Mono.just(retry.apply(pauseMs));
            })
        .flatMap(next -> next);
  }

  /** Cancels an attempt when its time is over, and fails with the client's own kind of error. */
  public static <R> Mono<R> cut(
      Attempts call, Mono<R> attempt, Function<Throwable, Throwable> wrap) {
    long timeoutMs = call.timeoutMs();
    if (timeoutMs == 0) {
      return attempt;
    }
    Supplier<Throwable> late =
        () -> wrap.apply(new TimeoutException(Failures.timeoutMessage(call.service, timeoutMs)));
    return attempt.timeout(Duration.ofMillis(timeoutMs), Mono.error(late));
  }
}
