package io.ssgovern.spring.clients;

import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.rules.Answer;
import java.io.Closeable;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.util.function.Function;

/** Sends the attempts of a client that blocks. The balancer finds them in the calling thread. */
public final class BlockingAttempts {

  /** Sends one attempt through Spring's balancer. */
  public interface Sender<R> {
    R send() throws IOException;
  }

  /** Passes a response to {@link Attempts#answered}. */
  public interface Reporter<R> {
    long report(R response) throws IOException;
  }

  private BlockingAttempts() {}

  /** Returns the response of the last attempt or of a rule, or throws the last exception. */
  public static <R extends Closeable> R run(
      Attempts call, Sender<R> sender, Reporter<R> reporter, Function<Answer, R> substitute)
      throws IOException {
    return run(call, new AttemptTimer(), sender, reporter, substitute);
  }

  static <R extends Closeable> R run(
      Attempts call,
      AttemptTimer timer,
      Sender<R> sender,
      Reporter<R> reporter,
      Function<Answer, R> substitute)
      throws IOException {
    if (call.clientWithoutTimeouts == null) {
      call.onAttempt(timer::start);
    }
    Attempts outer = Balancer.ATTEMPTS.get();
    Balancer.ATTEMPTS.set(call);
    try {
      while (true) {
        long pauseMs;
        R response = null;
        try {
          response = sendInTime(call, timer, sender);
          pauseMs = reporter.report(response);
          if (pauseMs == Attempts.NO_RETRY) {
            return response;
          }
        } catch (IOException | RuntimeException e) {
          pauseMs = call.failed(Failures.kindOf(e), true);
          if (pauseMs == Attempts.NO_RETRY) {
            call.end();
            Answer answer = call.substitute();
            if (answer == null) {
              throw e;
            }
            return substitute.apply(answer);
          }
        }
        if (response != null) {
          response.close();
        }
        Thread.sleep(pauseMs);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException("interrupted before a retry of a call to " + call.service);
    } finally {
      call.end();
      // The balancer's thread may have started an attempt just after this thread was interrupted.
      timer.stop();
      Balancer.ATTEMPTS.set(outer);
    }
  }

  /** Throws the same exception for every attempt that was cut, whatever its library has thrown. */
  private static <R> R sendInTime(Attempts call, AttemptTimer timer, Sender<R> sender)
      throws IOException {
    try {
      return sender.send();
    } catch (IOException | RuntimeException e) {
      long exceededMs = timer.stop();
      if (exceededMs == 0 || "connect".equals(Failures.kindOf(e))) {
        throw e;
      }
      SocketTimeoutException late =
          new SocketTimeoutException(Failures.timeoutMessage(call.service, exceededMs));
      late.addSuppressed(e);
      throw late;
    } finally {
      timer.stop();
    }
  }
}
