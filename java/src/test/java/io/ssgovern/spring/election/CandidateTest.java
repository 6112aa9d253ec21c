package io.ssgovern.spring.election;

import static io.ssgovern.spring.Fixture.waitUntil;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.LeaderOnly;
import io.ssgovern.spring.Leadership;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.settings.StartupException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.BeanUtils;

/** A candidate with scripted responses and its own clock. Real nodes are in tests/compat. */
@Timeout(120)
class CandidateTest {
  private static final long SECOND = Duration.ofSeconds(1).toNanos();

  static class Job {
    @LeaderOnly
    public void run(Callable<?> work) throws Exception {
      work.call();
    }
  }

  static class Private {
    @LeaderOnly
    private void run() {}
  }

  static class WithResult {
    @LeaderOnly
    public String run() {
      return "";
    }
  }

  private final AtomicLong nowNs = new AtomicLong(Long.MAX_VALUE - 5 * SECOND);
  private final List<String> steps = new CopyOnWriteArrayList<>();
  private final Candidate candidate = new Candidate("web", this::respond, () -> "", nowNs::get);
  private final LeaderMethods methods = new LeaderMethods(true);
  private final Job job = (Job) methods.postProcessAfterInitialization(new Job(), "job");

  /** Null while no node answers a renewal. */
  private volatile String renewal;

  private Json respond(String step, String lease, Duration wait) throws IOException {
    steps.add(step);
    if ("acquire".equals(step)) {
      // The response is 2 s under way.
      nowNs.addAndGet(2 * SECOND);
      return Json.parse("{\"valid_ms\":12000,\"token\":1799000000001,\"lease\":\"ssl_1\"}");
    } else if ("renew".equals(step) && renewal == null) {
      throw new IOException("no node answers");
    }
    return Json.parse("renew".equals(step) ? renewal : "{\"is_vacant\":true}");
  }

  private boolean runs() {
    AtomicBoolean hasRun = new AtomicBoolean();
    try {
      job.run(() -> hasRun.getAndSet(true));
    } catch (Exception e) {
      throw new AssertionError(e);
    }
    return hasRun.get();
  }

  private void elect() throws InterruptedException {
    assertFalse(runs());
    methods.candidate = candidate;
    assertFalse(runs());
    candidate.start();
    waitUntil(this::runs);
  }

  @AfterEach
  void close() throws InterruptedException {
    candidate.close();
  }

  @Test
  void theLeaseCountsFromTheSendingOfTheRequest() throws Exception {
    elect();
    nowNs.addAndGet(10 * SECOND - 1);
    assertTrue(runs());
    nowNs.incrementAndGet();
    assertFalse(runs());
    renewal = "{\"valid_ms\":12000}";
    waitUntil(this::runs);
  }

  @Test
  void handoverWaitsForTheRunningJobAndKeepsTheLease() throws Exception {
    elect();
    job.run(
        () -> {
          assertEquals(1799000000001L, Leadership.token());
          renewal = "{\"valid_ms\":12000,\"obstacle\":\"its instance is out of traffic\"}";
          nowNs.addAndGet(SECOND);
          waitUntil(() -> !Leadership.isHeld());
          steps.clear();
          nowNs.addAndGet(3 * SECOND);
          waitUntil(() -> steps.contains("renew"));
          assertTrue(runs(), "a nested call is part of the job");
          assertFalse(steps.contains("resign"));
          return null;
        });
    waitUntil(() -> steps.contains("resign"));
  }

  @Test
  void closingResigns() throws Exception {
    elect();
    candidate.close();
    assertFalse(runs());
    waitUntil(() -> steps.contains("resign"));
  }

  @ParameterizedTest
  @ValueSource(classes = {Private.class, WithResult.class})
  void annotationWithoutEffectStopsTheStart(Class<?> type) {
    Object bean = BeanUtils.instantiateClass(type);
    assertThrows(StartupException.class, () -> methods.postProcessAfterInitialization(bean, "it"));
  }

  @Test
  void withoutDiscoveryTheStartFails() {
    LeaderMethods unable = new LeaderMethods(false);
    assertThrows(
        StartupException.class, () -> unable.postProcessAfterInitialization(new Job(), "job"));
  }

  @Test
  void withoutTheStarterTheMethodAlwaysRuns() throws Exception {
    new Job()
        .run(
            () -> {
              assertTrue(Leadership.isHeld());
              assertEquals(0, Leadership.token());
              return null;
            });
  }
}
