package io.ssgovern.spring.clients;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import feign.Client;
import feign.Request;
import feign.Response;
import io.ssgovern.spring.balancer.Balancer;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.calls.Callee;
import io.ssgovern.spring.calls.Failures;
import io.ssgovern.spring.calls.Guard;
import io.ssgovern.spring.calls.Target;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** What the vectors do not cover: libraries' exceptions and options, and long runs of failures. */
class AttemptsTest {
  private static final Target.Caller CALLER = new Target.Caller("web", Collections.emptyMap());
  private static final Facts.Message GET =
      new Facts.Message("GET", "/", null, "", name -> Collections.emptyList());

  private final FakeRuntime runtime = new FakeRuntime();
  private final Callee callee =
      new Callee(runtime.guard(Guard.Place.OUTGOING, Target.UNKNOWN.rules));

  private static Target target(int attemptTimeoutMs) {
    List<Object> instances = new ArrayList<>();
    for (String id : Arrays.asList("a", "b")) {
      instances.add(Json.object("id", id, "port", 1, "weight", 1, "healthy", true));
    }
    Object call = Json.object("hash", "", "attempt_timeout_ms", attemptTimeoutMs);
    Object rules = Json.object("calls", Arrays.asList(call));
    return new Target(
        Json.parse(Json.write(Json.object("instances", instances, "rules", rules))), 0);
  }

  private String choose(Attempts call, Target target) {
    call.begin(target.decide(CALLER, CallContext.NONE, GET, () -> 0), callee, 1);
    return call.choose(target).id;
  }

  /** Makes a call that prefers the instance a, and returns the instance of its first attempt. */
  private String call(boolean hangs) {
    Attempts call = new Attempts("orders", null);
    String chosen = choose(call, target(100));
    if (hangs && "a".equals(chosen)) {
      call.failed("timeout", true);
    } else {
      call.answered(200, name -> null, true);
    }
    return chosen;
  }

  @Test
  void instanceThatHangsIsLeftOutForGrowingPauses() {
    for (int calls = 0; calls < 5; calls++) {
      assertEquals("a", call(true));
    }
    for (int pauseS : new int[] {5, 10, 20, 40, 60, 60}) {
      runtime.nowS += pauseS - 1;
      assertEquals("b", call(true));
      runtime.nowS += 1;
      assertEquals("a", call(true));
    }
    runtime.nowS += 60;
    assertEquals(Arrays.asList("a", "a", "a"), Arrays.asList(call(false), call(true), call(true)));
  }

  @Test
  void quietCallerLosesNoCallToAnInstanceThatHangs() {
    for (; runtime.nowS < 1030; runtime.nowS += 0.5) {
      Attempts call = new Attempts("orders", null);
      if ("a".equals(choose(call, target(100)))) {
        assertTrue(call.failed("timeout", true) != Attempts.NO_RETRY, "at " + runtime.nowS);
      }
    }
  }

  @ParameterizedTest
  @CsvSource({"tx_xid,reset,false", "tx-xid,reset,false", "tx_xid,connect,true", "x,reset,true"})
  void callInTransactionIsRetriedOnlyIfUnsent(String header, String error, boolean isRetried) {
    List<String> xid = Arrays.asList("10.0.0.7:8091:3771234567890123456");
    Facts.Message put =
        new Facts.Message(
            "PUT", "/", null, "", name -> header.equals(name) ? xid : Collections.emptyList());
    Attempts call = new Attempts("orders", null);
    Target target = target(100);
    call.begin(target.decide(CALLER, CallContext.NONE, put, () -> 0), callee, 1);
    call.choose(target);
    assertEquals(isRetried, call.failed(error, true) != Attempts.NO_RETRY);
  }

  @Test
  void onlyFailureToConnectCountsAsUnsent() {
    assertEquals("connect", Failures.kindOf(new RuntimeException(new ConnectException())));
    assertEquals("connect", Failures.kindOf(new SocketTimeoutException("Connect timed out")));
    assertEquals("timeout", Failures.kindOf(new SocketTimeoutException("Read timed out")));
    assertEquals("timeout", Failures.kindOf(new IOException(new TimeoutException())));
    assertEquals("reset", Failures.kindOf(new SocketException("Connection reset")));
    assertNull(Failures.kindOf(new IOException(new InterruptedException())));
    assertNull(Failures.kindOf(new IllegalStateException("No instances available")));
  }

  @ParameterizedTest
  @CsvSource({"60000,500,500", "60000,90000,90000", "200,500,200", "0,500,500"})
  void ruleReplacesOnlyFeignsDefaultTimeout(int ownMs, int ruledMs, int expectedMs)
      throws IOException {
    Client balancing =
        (request, options) -> {
          assertEquals(ownMs, options.readTimeoutMillis());
          choose(Balancer.ATTEMPTS.get(), target(ruledMs));
          assertEquals(expectedMs, options.readTimeoutUnit().toMillis(options.readTimeout()));
          assertEquals(Math.min(10_000, ruledMs), options.connectTimeoutMillis());
          return Response.builder().status(200).request(request).build();
        };
    assertEquals(200, send(balancing, ownMs).status());
  }

  @Test
  void feignClientWithFixedUrlIsNotRetried() {
    int[] attempts = {0};
    Client direct =
        (request, options) -> {
          attempts[0]++;
          throw new ConnectException();
        };
    assertThrows(ConnectException.class, () -> send(direct, 1000));
    assertEquals(1, attempts[0]);
  }

  private static Response send(Client client, int readMs) throws IOException {
    Request request =
        Request.create(
            Request.HttpMethod.GET,
            "http://orders/",
            Collections.emptyMap(),
            null,
            StandardCharsets.UTF_8,
            null);
    TimeUnit ms = TimeUnit.MILLISECONDS;
    return new FeignAttempts()
        .enrich(client)
        .execute(request, new Request.Options(10_000, ms, readMs, ms, true));
  }
}
