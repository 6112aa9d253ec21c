package io.ssgovern.spring.servers;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * Tells the faults of a service from its business exceptions and its callers' mistakes.
 *
 * <p>An exception is judged by its nearest listed superclass. If it has none, its cause is judged.
 * What is listed nowhere is no failure, because applications reject input with their own classes,
 * with IllegalArgumentException and with a plain RuntimeException. Classes are listed by name,
 * because their libraries may be absent.
 */
final class ExceptionClasses {
  private enum Verdict {
    FAILURE,
    NO_FAILURE,
    BY_STATUS
  }

  private static final int CAUSES_MAX = 16;

  /** Spring's versions differ in the getters of a status, but all begin the message with it. */
  private static final Pattern STATUS = Pattern.compile("\\[?[1-5]\\d\\d\\b");

  private final Map<String, Verdict> verdicts = new HashMap<>();

  /** The application's lists replace the verdict on the same class, and that on its subclasses. */
  private final Map<String, Verdict> own = new HashMap<>();

  ExceptionClasses(Collection<String> recorded, Collection<String> ignored) {
    list(
        Verdict.FAILURE,
        "java.lang: Error NullPointerException IllegalStateException ClassCastException"
            + " IndexOutOfBoundsException ArithmeticException UnsupportedOperationException"
            + " ReflectiveOperationException",
        "java.util: ConcurrentModificationException concurrent.TimeoutException"
            + " concurrent.RejectedExecutionException",
        "java: io.IOException sql.SQLException",
        "org.springframework: dao.DataAccessException transaction.TransactionException"
            + " beans.BeansException http.converter.HttpMessageNotWritableException"
            + " web.context.request.async.AsyncRequestTimeoutException",
        "org: apache.ibatis.exceptions.PersistenceException apache.dubbo.rpc.RpcException"
            + " redisson.client.RedisException",
        "io: lettuce.core.RedisException r2dbc.spi.R2dbcException"
            + " netty.handler.timeout.TimeoutException",
        "redis.clients.jedis.exceptions: JedisException",
        "feign: RetryableException");
    list(
        Verdict.NO_FAILURE,
        "org.springframework: beans.TypeMismatchException core.codec.DecodingException"
            + " http.converter.HttpMessageNotReadableException web.multipart.MultipartException"
            + " dao.DuplicateKeyException dao.EmptyResultDataAccessException"
            + " dao.OptimisticLockingFailureException",
        "com.fasterxml.jackson: core.JsonParseException databind.exc.MismatchedInputException",
        "io.ssgovern.spring: CallRefusedException");
    list(
        Verdict.BY_STATUS,
        "org.springframework.web: ErrorResponseException server.ResponseStatusException"
            + " client.RestClientResponseException"
            + " reactive.function.client.WebClientResponseException",
        "feign: FeignException");
    recorded.forEach(each -> own.put(each, Verdict.FAILURE));
    ignored.forEach(each -> own.put(each, Verdict.NO_FAILURE));
  }

  boolean isFailure(Throwable thrown) {
    Throwable cause = thrown;
    for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++, cause = cause.getCause()) {
      Verdict verdict = nearest(own, cause);
      verdict = verdict == null ? nearest(verdicts, cause) : verdict;
      String message = verdict == Verdict.BY_STATUS ? String.valueOf(cause.getMessage()) : "";
      if (STATUS.matcher(message).lookingAt()) {
        return message.startsWith("5") || message.startsWith("[5");
      } else if (verdict == Verdict.FAILURE || verdict == Verdict.NO_FAILURE) {
        return verdict == Verdict.FAILURE;
      }
    }
    return false;
  }

  private static Verdict nearest(Map<String, Verdict> listed, Throwable thrown) {
    for (Class<?> type = thrown.getClass(); type != null; type = type.getSuperclass()) {
      if (listed.containsKey(type.getName())) {
        return listed.get(type.getName());
      }
    }
    return null;
  }

  /** Each group is a package, a colon, and names within that package. */
  private void list(Verdict verdict, String... groups) {
    for (String group : groups) {
      String[] parts = group.split(": ");
      for (String name : parts[1].split(" ")) {
        verdicts.put(parts[0] + "." + name, verdict);
      }
    }
  }
}
