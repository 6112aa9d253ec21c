package io.ssgovern.spring.clients;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** An attempt's timer interrupts its thread only while the attempt lasts. */
@Timeout(120)
class AttemptTimerTest {
  private final AttemptTimer timer = new AttemptTimer();

  @Test
  void anExpiredAttemptIsInterruptedAndAborted() {
    CountDownLatch aborted = new CountDownLatch(1);
    timer.start(1);
    timer.onExpiry(aborted::countDown);
    assertThrows(InterruptedException.class, new CountDownLatch(1)::await);
    assertEquals(1, timer.stop());
    assertEquals(0, aborted.getCount());
  }

  @Test
  void anInterruptThatTheClientHasIgnoredIsCleared() {
    timer.start(1);
    while (!Thread.currentThread().isInterrupted()) {
      LockSupport.park();
    }
    timer.stop();
    assertFalse(Thread.interrupted());
  }

  @Test
  void anInterruptByTheApplicationStays() {
    timer.start(60_000);
    Thread.currentThread().interrupt();
    assertEquals(0, timer.stop());
    assertTrue(Thread.interrupted());
  }
}
