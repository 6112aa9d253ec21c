package io.ssgovern.spring.nodes;

import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.threads.Waits;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledExecutorService;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** No wait of a call depends on another thread's health, and no failure stays in a future. */
@ExtendWith(OutputCaptureExtension.class)
class WaitsTest extends Fixture {
  @Test
  void callsGoOnIfNoTimerEndsTheirWait(CapturedOutput log) {
    start();
    Follower follower = context.getBean(Follower.class);
    CompletableFuture<Void> reactive =
        new Subscription(follower, "first", false).whenReady().toFuture();
    new Subscription(follower, "second", false).awaitReady();
    reactive.join();
    assertTrue(
        log.getAll().contains("first list of first")
            && log.getAll().contains("first list of second"));
  }

  @Test
  void errorsAfterWaitsAreLogged(CapturedOutput log) {
    CompletableFuture<Void> awaited = new CompletableFuture<>();
    Waits.completionOf(awaited)
        .doOnSuccess(
            none -> {
              throw new NoClassDefFoundError("of a waiting call");
            })
        .subscribe();
    awaited.complete(null);
    assertTrue(log.getAll().contains("of a waiting call"));
  }

  @Test
  void errorsOfTimersAreLogged(CapturedOutput log) throws Exception {
    ScheduledExecutorService timer = Daemons.timer("test");
    timer.execute(
        () -> {
          throw new NoClassDefFoundError("of a task");
        });
    timer.submit(timer::shutdown).get();
    assertTrue(log.getAll().contains("of a task"));
  }
}
