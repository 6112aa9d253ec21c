package io.ssgovern.spring.servers;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.junit.jupiter.api.Assumptions.assumeFalse;

import feign.FeignException;
import feign.Request;
import feign.Response;
import feign.codec.DecodeException;
import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.settings.StartupException;
import jakarta.servlet.ServletException;
import java.io.IOException;
import java.lang.reflect.Constructor;
import java.net.ConnectException;
import java.sql.SQLException;
import java.util.Collections;
import java.util.HashMap;
import java.util.concurrent.CompletionException;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeansException;
import org.springframework.beans.MutablePropertyValues;
import org.springframework.beans.TypeMismatchException;
import org.springframework.boot.SpringBootVersion;
import org.springframework.core.codec.DecodingException;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.http.converter.HttpMessageNotReadableException;
import org.springframework.http.converter.HttpMessageNotWritableException;
import org.springframework.mock.env.MockEnvironment;
import org.springframework.mock.http.MockHttpInputMessage;
import org.springframework.validation.DataBinder;
import org.springframework.web.client.HttpClientErrorException;
import org.springframework.web.client.HttpServerErrorException;
import org.springframework.web.client.RestClientException;
import org.springframework.web.context.request.async.AsyncRequestTimeoutException;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebInputException;

/** Which exceptions and results are marked as failures. */
class FailurePolicyTest {
  private static final String OWN = FailurePolicyTest.class.getName();

  /** A business exception. */
  public static class Rejected extends RuntimeException {
    private static final long serialVersionUID = 1;

    Rejected(Throwable cause) {
      super("500 is the code of every rejection", cause);
    }
  }

  /** A result that is a map, as in RuoYi. */
  public static class Ajax extends HashMap<String, Object> {
    private static final long serialVersionUID = 1;

    Ajax(Object code) {
      put("code", code);
    }
  }

  /** A result with the accessor of a record. */
  public static class Outcome {
    public boolean success() {
      return false;
    }
  }

  private static FailurePolicy policy(String... settings) {
    MockEnvironment environment = new MockEnvironment();
    for (String setting : settings) {
      String[] parts = setting.split("=", 2);
      environment.setProperty("ssgovern.failures." + parts[0], parts[1]);
    }
    return new FailurePolicy(environment);
  }

  private static Predicate<Throwable> failing(FailurePolicy policy) {
    return thrown -> policy.isFailure(thrown, false);
  }

  private static FeignException feign(int status) {
    Request request =
        Request.create(Request.HttpMethod.GET, "/", Collections.emptyMap(), null, null, null);
    return FeignException.errorStatus(
        "Stock#get()", Response.builder().status(status).request(request).build());
  }

  /** The type of a status differs between Spring 5 and 6, and this class runs on both. */
  private static Exception withStatus(Class<? extends Exception> type, HttpStatus status) {
    for (Constructor<?> constructor : type.getConstructors()) {
      if (constructor.getParameterCount() == 1
          && constructor.getParameterTypes()[0].isInstance(status)) {
        return type.cast(BeanUtils.instantiateClass(constructor, status));
      }
    }
    throw new AssertionError(type + " has no constructor for a status");
  }

  @Test
  void faultsAreFailuresAlsoAsCauses() {
    assertThat(
            Stream.of(
                new DataAccessResourceFailureException("gone"),
                new NullPointerException(),
                new Rejected(new SQLException()),
                new CompletionException(new ConnectException()),
                feign(503),
                withStatus(HttpServerErrorException.class, HttpStatus.BAD_GATEWAY),
                withStatus(ResponseStatusException.class, HttpStatus.SERVICE_UNAVAILABLE)))
        .allMatch(failing(policy()))
        .noneMatch(failing(policy("enabled=false")));
  }

  @Test
  void wrappedErrorsAreFailures() {
    assumeFalse(SpringBootVersion.getVersion().startsWith("2."));
    assertThat(Stream.<Throwable>of(new ServletException(new StackOverflowError())))
        .allMatch(failing(policy()));
  }

  @Test
  void rejectionsAreNoFailuresWhateverTheirCause() {
    IOException cause = new IOException();
    assertThat(
            Stream.of(
                new Rejected(null),
                new RuntimeException("wrong password"),
                new NumberFormatException(),
                new DuplicateKeyException("taken", new SQLException()),
                new TypeMismatchException("x", int.class, new IllegalStateException()),
                new HttpMessageNotReadableException(
                    "", cause, new MockHttpInputMessage(new byte[0])),
                new ServerWebInputException("bad", null, cause),
                withStatus(HttpClientErrorException.class, HttpStatus.NOT_FOUND),
                feign(429),
                new CallRefusedException("refused", "limit", "rule"),
                new IOException("Broken pipe")))
        .noneMatch(failing(policy()));
  }

  @Test
  void unreadableTextFailsOnlyInCalls() {
    Exception unreadable =
        new HttpMessageNotReadableException("", null, new MockHttpInputMessage(new byte[0]));
    Request request = feign(200).request();
    assertThat(
            Stream.of(
                new RestClientException("", unreadable),
                new DecodeException(200, "", request, unreadable),
                feign(200)))
        .allMatch(failing(policy()));
    assertThat(
            Stream.of(
                unreadable,
                new DecodingException(""),
                new DecodeException(200, "500 is the code", request, new Rejected(null)),
                withStatus(ResponseStatusException.class, HttpStatus.OK)))
        .noneMatch(failing(policy()));
  }

  @Test
  void closedConnectionFailsOnlyInCalls() {
    IOException closed = new IOException("Connection reset by peer");
    assertThat(
            Stream.of(
                new RestClientException("", closed),
                new DataAccessResourceFailureException("", closed),
                new Rejected(closed)))
        .allMatch(failing(policy()));
    assertThat(policy().isFailure(new HttpMessageNotWritableException("", closed), true)).isFalse();
  }

  @ParameterizedTest
  @CsvSource({"23505,0,false", "23000,1062,false", "23000,1,false", "23000,1048,true", ",0,true"})
  void onlyDuplicateKeysAreNoFailuresAmongViolations(String state, int code, boolean isFailure) {
    Exception thrown = new DataIntegrityViolationException("", new SQLException("", state, code));
    assertThat(policy().isFailure(thrown, false)).isEqualTo(isFailure);
  }

  @Test
  void timeoutFailsOnlyBeforeTheResponseBegins() {
    assertThat(policy().isFailure(new AsyncRequestTimeoutException(), false)).isTrue();
    assertThat(policy().isFailure(new AsyncRequestTimeoutException(), true)).isFalse();
  }

  @Test
  void malformedParameterNameIsTheCallersMistake() {
    MutablePropertyValues given = new MutablePropertyValues().add("empty[x]", "1");
    Throwable thrown = catchThrowable(() -> new DataBinder(new Ajax(0)).bind(given));
    assertThat(thrown).isInstanceOf(BeansException.class);
    assertThat(policy().isFailure(thrown, false)).isFalse();
  }

  @Test
  void theNearestOwnClassWinsOverTheDefaults() {
    FailurePolicy policy =
        policy(
            "record=java.lang.RuntimeException", "ignore=java.io.IOException," + OWN + ".Rejected");
    assertThat(failing(policy).test(new DuplicateKeyException("taken"))).isTrue();
    assertThat(failing(policy).test(new ConnectException())).isFalse();
    assertThat(failing(policy).test(new Rejected(new SQLException()))).isFalse();
  }

  @Test
  void resultsAreComparedByClassAndProperty() {
    FailurePolicy policy =
        policy("results=" + OWN + ".Ajax.code != 0 | 200," + OWN + ".Outcome.success==false");
    assertThat(Stream.of(new Ajax(500), ResponseEntity.ok(new Ajax("B1")), new Outcome()))
        .allMatch(policy::isFailingResult);
    assertThat(Stream.of(new Ajax(200), new Ajax(null), Collections.singletonMap("code", 1), null))
        .noneMatch(policy::isFailingResult);
  }

  @Test
  void theDigestDiffersOnlyIfTheSettingsDo() {
    assertThat(policy("record=java.lang.Error,java.io.IOException").digest)
        .isEqualTo(policy("record=java.io.IOException, java.lang.Error").digest)
        .isNotEqualTo(policy("ignore=java.lang.Error,java.io.IOException").digest)
        .isNotEqualTo(policy().digest);
    assertThat(policy("enabled=false").digest).isEmpty();
  }

  @ParameterizedTest
  @CsvSource({
    "record=com.example.Missing, lacks",
    "ignore=java.lang.String, no exception",
    "results=code == 500, no comparison",
    "results=R.code == 500, lacks",
    "results=java.lang.String.code == 500, public getter"
  })
  void mistakesStopTheStart(String setting, String problem) {
    assertThatThrownBy(() -> policy(setting))
        .isInstanceOf(StartupException.class)
        .hasMessageContaining(problem);
  }
}
