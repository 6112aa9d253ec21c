package io.ssgovern.spring.records;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Counts, spans, lines and their outbox. A real collector reads them in tests/compat. */
class RecordsTest {
  private static final String IDS = "-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-";
  private static final int CALLS = 9;
  private static final int SPANS = 10;
  private static final int LOGS = 11;
  private static final int LOSSES = 13;

  private final FakeRuntime runtime = new FakeRuntime();
  private final Recorder recorder = new Recorder(runtime, () -> 1, "cart", "v1");

  RecordsTest() {
    recorder.configure(true, 0);
  }

  /** The fields of one message: numbers, and the bytes of all others. */
  private static final class Fields {
    final Map<Integer, List<Object>> all = new HashMap<>();

    Fields(byte[] encoded) {
      for (ByteBuffer in = ByteBuffer.wrap(encoded); in.hasRemaining(); ) {
        long tag = varint(in);
        Object value =
            (tag & 7) == 0 ? (Object) varint(in) : new byte[(tag & 7) == 1 ? 8 : (int) varint(in)];
        if (value instanceof byte[]) {
          in.get((byte[]) value);
        }
        all.computeIfAbsent((int) tag >> 3, any -> new ArrayList<>()).add(value);
      }
    }

    static long varint(ByteBuffer in) {
      byte low = in.get();
      return low >= 0 ? low : low & 0x7f | varint(in) << 7;
    }

    List<Fields> messages(int field) {
      return all.getOrDefault(field, Collections.emptyList()).stream()
          .map(value -> new Fields((byte[]) value))
          .collect(Collectors.toList());
    }

    long number(int field) {
      return all.containsKey(field) ? (Long) all.get(field).get(0) : 0;
    }

    String text(int field) {
      return new String((byte[]) all.get(field).get(0), StandardCharsets.UTF_8);
    }

    long calls() {
      long sum = 0;
      for (ByteBuffer in = ByteBuffer.wrap((byte[]) all.get(10).get(0)); in.hasRemaining(); ) {
        sum += varint(in);
      }
      return sum;
    }
  }

  private static Facts.Message message(String path, Object... headers) {
    Map<String, Object> given = Json.object(headers);
    return new Facts.Message(
        "GET",
        path,
        null,
        "",
        name ->
            given.containsKey(name)
                ? Collections.singletonList((String) given.get(name))
                : Collections.emptyList());
  }

  private void endInterval() {
    recorder.endInterval(1, 10, Collections.emptyMap(), new Samples());
  }

  private List<Fields> reported(int field) {
    endInterval();
    List<Fields> found = new ArrayList<>();
    while (recorder.outbox.hasUnsent()) {
      found.addAll(new Fields(recorder.outbox.reportFor("a", 0)).messages(field));
      recorder.outbox.acknowledge("a");
    }
    return found;
  }

  private Map<String, String> headersOf(SentCall call) {
    Map<String, String> headers = new HashMap<>();
    call.writeHeaders(headers::put);
    return headers;
  }

  private void run(String sql, Trace served, double tookS) {
    Statements.Call call = recorder.statements.startSql("mysql@db:3306", sql, served, "");
    runtime.nowS += tookS;
    call.end(Statements.Outcome.GOOD, null);
  }

  @Test
  void statementsLoseTheirValuesAsInTheSdk() throws IOException {
    List<Json> vectors = FakeRuntime.vectors("statements.json").list(vector -> vector);
    assertFalse(vectors.isEmpty());
    for (Json vector : vectors) {
      SqlText got = SqlText.of(SqlScanner.withoutValues(vector.text("sql"), vector.text("system")));
      assertEquals(vector.text("text"), got.text);
      assertEquals(vector.text("route"), got.route);
    }
  }

  @Test
  void hugeStatementsAreCutWithoutOverflowingTheStack() {
    String rows = String.join(", ", Collections.nCopies(100_000, "(1, 'hush', now())"));
    String text = SqlText.of(SqlScanner.withoutValues("insert into t values " + rows, "h2")).text;
    assertTrue(text.matches("insert into t values \\(\\?, now\\(\\)\\).{0,20}[.]{3}"), text);
  }

  @Test
  void tenThousandQueriesAreCountedAndHaveFewSpans() {
    run("select a from t where id = 0", null, 0);
    assertEquals(1, reported(SPANS).size(), "a new statement has an example");
    ServedCall quiet = recorder.serve(message("/"), "", 1);
    run("select a from t where id = 1", quiet.span(), 0);
    quiet.end(200, "/", null, null);
    assertEquals(0, reported(SPANS).size());

    ServedCall request = recorder.serve(message("/"), "", 1);
    IntStream.range(0, 10_000)
        .forEach(id -> run("select a from t where id = " + id, request.span(), 0));
    run("select a from t where id = 1", request.span(), 0.1);
    request.end(200, "/", null, null);
    endInterval();
    Fields report = new Fields(recorder.outbox.reportFor("a", 0));
    assertEquals(1 + 100 + 1, report.messages(SPANS).size());
    assertEquals(1 + 10_001, report.messages(CALLS).stream().mapToLong(Fields::calls).sum());
  }

  @Test
  void anExampleThatEndsAfterItsRequestStillHasItsParent() {
    ServedCall request = recorder.serve(message("/"), "", 1);
    Statements.Call late = recorder.statements.startCommand("redis@r:1", "GET", request.span(), "");
    request.end(200, "/", null, null);
    late.end(Statements.Outcome.GOOD, null);
    assertEquals(
        Arrays.asList("GET /", "GET"),
        reported(SPANS).stream().map(span -> span.text(4)).collect(Collectors.toList()));
  }

  @Test
  void statementsBeyondTheLimitShareOneName() {
    IntStream.range(0, 600).forEach(number -> run("select a from t" + number, null, 0));
    List<Fields> counted = reported(CALLS);
    assertEquals(501, counted.size());
    assertEquals(600, counted.stream().mapToLong(Fields::calls).sum());
    runtime.nowS += 7_200;
    endInterval();
    run("select a from u", null, 0);
    assertTrue(reported(CALLS).get(0).text(4).startsWith("SELECT u #"));
  }

  @Test
  void everyCallCountsOnceWhileIntervalsEndAndRoutesOverflow() throws InterruptedException {
    Thread calling =
        new Thread(
            () ->
                IntStream.range(0, 30_000)
                    .parallel()
                    .forEach(
                        number -> {
                          ServedCall call = recorder.serve(message("/"), "", 1);
                          call.end(200, "/" + number, null, null);
                          call.end(500, null, null, null);
                        }));
    calling.start();
    while (calling.isAlive()) {
      endInterval();
      calling.join(20);
    }
    endInterval();
    long sum = 0;
    while (recorder.outbox.hasUnsent()) {
      Fields report = new Fields(recorder.outbox.reportFor("a", 0));
      recorder.outbox.acknowledge("a");
      sum += report.messages(CALLS).stream().mapToLong(Fields::calls).sum();
      for (Fields loss : report.messages(LOSSES)) {
        sum += "calls".equals(loss.text(1)) ? loss.number(2) : 0;
      }
    }
    assertEquals(30_000, sum);
  }

  @Test
  void longOutageMergesIntervalsAndLosesNoCall() {
    for (int interval = 0; interval < 1_000; interval++) {
      recorder.serve(message("/orders/" + interval), "", 1).end(200, null, null, null);
      endInterval();
    }
    List<Fields> calls = reported(CALLS);
    assertEquals(90, calls.size());
    assertEquals(1_000, calls.stream().mapToLong(Fields::calls).sum());
    assertEquals("/orders/{id}", calls.get(0).text(4));
  }

  @Test
  void reportInDoubtStaysWithItsCollectorUntilItCountsAsLost() {
    recorder.serve(message("/"), "", 1).end(200, null, null, null);
    endInterval();
    byte[] first = recorder.outbox.reportFor("a", 5);
    assertTrue(new Fields(recorder.outbox.reportFor("b", 6)).messages(CALLS).isEmpty());
    recorder.outbox.acknowledge("b");
    assertArrayEquals(first, recorder.outbox.reportFor("a", 7));
    recorder.outbox.abandonOlder(5);
    Fields loss = reported(LOSSES).get(0);
    assertEquals("calls 1", loss.text(1) + " " + loss.number(2));
  }

  @ParameterizedTest
  @CsvSource({
    "200,,,2",
    "304,,,2",
    "404,,,4",
    "503,,,5",
    "0,timeout,,0",
    "0,,,8",
    "0,,breaker,0",
    "0,,empty,0",
    "0,,limit,4",
    "0,,switch,4"
  })
  void sentCallsHaveTheSdksClasses(int status, String error, String refusal, int expected) {
    SentCall call = recorder.send(null, "stock", message("/"), "", "");
    call.end(status, error, refusal == null ? null : new Refusal(refusal, "rule"));
    assertEquals(expected, reported(CALLS).get(0).number(6));
  }

  @ParameterizedTest
  @CsvSource({"200,200,0.1,0", "200,500,0.1,3", "500,200,0.1,3", "200,200,1.5,3"})
  void failedOrSlowCallKeepsItsRelatives(int served, int sent, double tookS, int spans) {
    ServedCall request = recorder.serve(message("/"), "", 1);
    recorder.send(request.span(), "prices", message("/"), "", "").end(200, null, null);
    recorder.send(request.span(), "stock", message("/"), "", "").end(sent, null, null);
    runtime.nowS += tookS;
    request.end(served, null, null, null);
    assertEquals(spans, reported(SPANS).size());
  }

  @Test
  void quietServiceStillHasTraces() {
    recorder.configure(true, 0.01);
    runtime.random = 0.5;
    List<Integer> sampled = new ArrayList<>();
    for (int interval = 0; interval < 3; interval++) {
      for (int number = 0; number < 20; number++) {
        recorder.serve(message("/"), "", 1).end(200, null, null, null);
      }
      sampled.add(reported(SPANS).size());
    }
    assertEquals(Arrays.asList(5, 1, 1), sampled);
  }

  @Test
  void longStatesAreShortenedByWholeEntries() {
    String state = String.join(",", Collections.nCopies(100, "key=value"));
    assertEquals(state.substring(0, 509), Trace.parse("00" + IDS + "01", state).state);
  }

  @ParameterizedTest
  @ValueSource(strings = {"00" + IDS + "01", "00" + IDS + "02", "cc" + IDS + "01-later"})
  void validParentIsContinuedAlsoByGatewaysThatForwardIt(String header) {
    Facts.Message request = message("/", "traceparent", header, "tracestate", "a=b");
    Trace served = recorder.serve(request, "", 1).span();
    Map<String, String> sent = headersOf(recorder.send(served, "stock", request, "", ""));
    String[] parts = sent.get("traceparent").split("-");
    assertEquals("00-" + header.substring(3, 35), parts[0] + "-" + parts[1]);
    assertNotEquals(header.substring(36, 52), parts[2]);
    assertEquals(header.substring(53, 55) + " a=b", parts[3] + " " + sent.get("tracestate"));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "",
        "ff" + IDS + "01",
        "00" + IDS + "01-more",
        "00" + IDS + "0x",
        "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
        "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01"
      })
  void invalidParentIsIgnored(String header) {
    assertNull(Trace.parse(header, null));
  }

  @Test
  void tracingLibraryKeepsItsHeaderAndItsSampledSpans() {
    SentCall call =
        recorder.send(null, "stock", message("/", "traceparent", "00" + IDS + "01"), "", "");
    assertTrue(headersOf(call).isEmpty());
    call.end(500, null, null);
    assertTrue(reported(SPANS).isEmpty());
    recorder.foreignSpan = () -> "00" + IDS + "00";
    recorder.serve(message("/"), "", 1).end(500, null, null, null);
    assertEquals(1, reported(SPANS).size());
  }

  @Test
  void traceThatGoesOnlyToZipkinKeepsItsFailures() {
    recorder.isForeignExported = false;
    recorder.foreignSpan = () -> "00" + IDS + "01";
    recorder.serve(message("/"), "", 1).end(200, null, null, null);
    recorder.serve(message("/"), "", 1).end(500, null, null, null);
    assertEquals(1, reported(SPANS).size());
  }

  private void log(String text, Throwable thrown) {
    Lines.Origin none = new Lines.Origin(null, "");
    WrittenLine written = new WrittenLine();
    StringWriter shown = new StringWriter().append(text);
    if (thrown != null) {
      thrown.printStackTrace(new PrintWriter(shown));
    }
    written.add(shown.toString());
    recorder.lines.add(
        none, Lines.ERROR, "app", () -> text, thrown, Collections.emptyMap(), () -> written);
  }

  @Test
  void lineKeepsTheRootCauseAndItsRequestButNoToken() {
    recorder.lines.configure(Lines.WARNING, 1, "ssg_secret");
    Throwable thrown = new ArithmeticException("root ssg_secret");
    for (int depth = 0; depth < 30; depth++) {
      thrown = new IllegalStateException("wrapper", thrown);
    }
    recorder.serve(message("/"), "gray", 1).raised(thrown);
    log("sent ssg_secret", thrown.getCause());
    Fields line = reported(LOGS).get(0);
    assertEquals("sent *** gray", line.text(3) + " " + line.text(6));
    String trace = line.messages(7).get(4).text(2);
    assertTrue(trace.contains("Caused by: java.lang.ArithmeticException: root ***"), trace);
    assertTrue(trace.length() <= 8 << 10);
    assertFalse(
        recorder.lines.wants(Lines.WARNING, "a.ReactiveUserDetailsServiceAutoConfiguration"));
  }

  @Test
  void floodOfLinesIsBoundedAndCounted() {
    String text = String.join("", Collections.nCopies(20_000, "x"));
    for (int number = 0; number < 5_000; number++) {
      log(text, null);
    }
    byte[] encoded = recorder.outbox.reportFor("a", 0);
    Fields report = new Fields(encoded);
    assertTrue(encoded.length < 1_100_000);
    assertEquals(5_000, report.messages(LOGS).size() + report.messages(LOSSES).get(0).number(2));
  }
}
