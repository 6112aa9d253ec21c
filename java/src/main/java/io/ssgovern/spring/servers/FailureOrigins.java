package io.ssgovern.spring.servers;

import java.lang.reflect.Method;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Decides whether an exception is a failure by where it arose: in reading the request, in the
 * application, in a call to a service or database, or in writing to a client that has left.
 *
 * <p>One class may arise in several places, so the exceptions around it decide. They are read from
 * the outermost inwards, each by its nearest listed superclass. What is listed nowhere is no
 * failure, because applications reject input with their own classes, with IllegalArgumentException
 * and with a plain RuntimeException. Classes are listed by name, as their libraries may be absent.
 */
final class FailureOrigins {
  private enum Kind {
    UNLISTED,
    /** The request is invalid, or a rule has refused it. */
    REJECTION,
    /** Text that cannot be parsed: a callee's fault within a call, and otherwise the caller's. */
    UNREADABLE,
    /** A bug, or a fault of the machine. */
    FAULT,
    /** The application has chosen a status. */
    OWN_STATUS,
    /** An asynchronous request has reached its timeout, which is how an event stream ends. */
    ASYNC_TIMEOUT,
    /** A dependency has failed. */
    CALL_FAULT,
    /** A client wraps a cause, which may be a business exception from the application's decoder. */
    CALL,
    /** A callee has answered with a status. */
    CALL_STATUS,
    /** A database works, but the request names a row that exists, is missing or is invalid. */
    ROW,
    /** A server reports that its client has closed the connection. */
    CLIENT_LEFT
  }

  private static final int CAUSES_MAX = 16;
  private static final Map<String, Kind> KINDS = new HashMap<>();

  /** Spring's versions differ in the getters of a status, but all begin the message with it. */
  private static final Pattern STATUS = Pattern.compile("\\[?([1-5])\\d\\d\\b");

  /** The states and vendors' codes in Spring's SQLStateSQLExceptionTranslator. */
  private static final Pattern DUPLICATE_KEY =
      Pattern.compile("23505 .*|23000 (1|301|1062|2601|2627|-239|-268)");

  /** Where Spring throws a bug's exception for a missing parameter, or for a malformed name. */
  private static final Pattern BINDING =
      Pattern.compile(
          "org[.]springframework.*(Resolver[.]handleNullValue|DataBinder[.]applyPropertyValues)");

  /** Any closed connection, which may also be that of a call. */
  private static final Pattern CLOSED =
      Pattern.compile(
          "[\\w.]*(Eof|Aborted|ClosedChannel)Exception"
              + "|java[.]io[.]IOException: (Broken pipe|Connection reset by peer)"
              + "|io[.]netty[.].*NativeIoException: (write|send)");

  /** The exceptions in which the writers of a response wrap that of a closed connection. */
  private static final Pattern WRITER =
      Pattern.compile(
          ".*(Servlet|HttpMessageNotWritable)Exception|(com[.]fasterxml|tools)[.]jackson[.].*");

  static {
    list(
        Kind.REJECTION,
        "org.springframework: beans.TypeMismatchException web.multipart.MultipartException",
        "org.apache.tomcat.util.http: InvalidParameterException",
        "io.ssgovern.spring: CallRefusedException");
    list(
        Kind.UNREADABLE,
        "org.springframework: core.codec.DecodingException"
            + " http.converter.HttpMessageNotReadableException",
        "com.fasterxml.jackson: core.JsonParseException databind.exc.MismatchedInputException",
        "tools.jackson: core.exc.StreamReadException databind.exc.MismatchedInputException");
    list(
        Kind.FAULT,
        "java.lang: Error NullPointerException IllegalStateException ClassCastException"
            + " IndexOutOfBoundsException ArithmeticException UnsupportedOperationException"
            + " ReflectiveOperationException",
        "java.util: ConcurrentModificationException concurrent.TimeoutException"
            + " concurrent.RejectedExecutionException",
        "java: io.IOException",
        "org.springframework: beans.BeansException http.converter.HttpMessageNotWritableException",
        "io: netty.handler.timeout.TimeoutException");
    list(
        Kind.OWN_STATUS,
        "org.springframework.web: ErrorResponseException server.ResponseStatusException");
    list(
        Kind.ASYNC_TIMEOUT,
        "org.springframework.web.context.request.async: AsyncRequestTimeoutException");
    list(
        Kind.CALL_FAULT,
        "java: sql.SQLException",
        "org.springframework: dao.DataAccessException transaction.TransactionException"
            + " web.client.UnknownContentTypeException"
            + " web.reactive.function.client.WebClientRequestException",
        "org: apache.ibatis.exceptions.PersistenceException apache.dubbo.rpc.RpcException"
            + " redisson.client.RedisException",
        "io: lettuce.core.RedisException r2dbc.spi.R2dbcException",
        "redis.clients.jedis.exceptions: JedisException",
        "feign: RetryableException");
    list(
        Kind.CALL,
        "org.springframework: web.client.RestClientException"
            + " data.redis.serializer.SerializationException",
        "feign: codec.DecodeException");
    list(
        Kind.CALL_STATUS,
        "org.springframework.web: client.RestClientResponseException"
            + " reactive.function.client.WebClientResponseException",
        "feign: FeignException");
    String ofJpa =
        ": persistence.EntityExistsException persistence.EntityNotFoundException"
            + " persistence.OptimisticLockException validation.ConstraintViolationException";
    list(
        Kind.ROW,
        "org.springframework: dao.DuplicateKeyException dao.EmptyResultDataAccessException"
            + " dao.OptimisticLockingFailureException orm.ObjectRetrievalFailureException",
        "javax" + ofJpa,
        "jakarta" + ofJpa);
    list(
        Kind.CLIENT_LEFT,
        "org: apache.catalina.connector.ClientAbortException"
            + " springframework.web.context.request.async.AsyncRequestNotUsableException");
  }

  private FailureOrigins() {}

  /**
   * Returns whether an exception is a failure of this service.
   *
   * @param own returns the application's verdict on one exception, which comes first; or null
   * @param isCommitted whether the response has begun
   */
  static boolean isFailure(
      Throwable thrown, Function<Throwable, Boolean> own, boolean isCommitted) {
    if (hasClientLeft(thrown)) {
      return false;
    }
    List<Throwable> causes = causesOf(thrown);
    boolean isInCall = false;
    for (Throwable cause : causes) {
      Boolean listed = own.apply(cause);
      if (listed != null) {
        return listed;
      }
      isInCall |= isOfCall(cause);
      Kind kind = kindOf(cause);
      switch (kind) {
        case REJECTION:
        case ROW:
          return false;
        case UNREADABLE:
          return isInCall;
        case ASYNC_TIMEOUT:
          return !isCommitted;
        case FAULT:
        case CALL_FAULT:
          return !isOfBinding(cause) && causes.stream().noneMatch(FailureOrigins::isOfRow);
        case OWN_STATUS:
        case CALL_STATUS:
          Matcher status = STATUS.matcher(String.valueOf(cause.getMessage()));
          if (status.lookingAt()) {
            // A client throws for a 2xx only if the response is unreadable, or marked as failed.
            return "5".equals(status.group(1)) || isInCall && "2".equals(status.group(1));
          }
          break;
        default:
          break;
      }
    }
    return false;
  }

  /** Whether an exception arose in writing to a client that has left. */
  static boolean hasClientLeft(Throwable thrown) {
    boolean isInWriter = true;
    for (Throwable cause : causesOf(thrown)) {
      if (isOfCall(cause)) {
        return false;
      } else if (kindOf(cause) == Kind.CLIENT_LEFT
          || isInWriter && CLOSED.matcher(cause.toString()).lookingAt()) {
        return true;
      }
      isInWriter &= WRITER.matcher(cause.getClass().getName()).matches();
    }
    return false;
  }

  /** Returns the entry for the nearest superclass of an exception, or null. */
  static <T> T nearest(Map<String, T> listed, Throwable thrown) {
    for (Class<?> type = thrown.getClass(); type != null; type = type.getSuperclass()) {
      if (listed.containsKey(type.getName())) {
        return listed.get(type.getName());
      }
    }
    return null;
  }

  /** WebClient does not wrap a decoder's exception, but adds a checkpoint of Reactor to it. */
  private static boolean isOfCall(Throwable cause) {
    Kind kind = kindOf(cause);
    return kind == Kind.CALL
        || kind == Kind.CALL_FAULT
        || kind == Kind.CALL_STATUS
        || Stream.of(cause.getSuppressed())
            .anyMatch(
                note -> String.valueOf(note.getMessage()).contains("[DefaultClientResponse]"));
  }

  private static boolean isOfBinding(Throwable cause) {
    return Stream.of(cause.getStackTrace())
        .map(frame -> frame.getClassName() + "." + frame.getMethodName())
        .anyMatch(method -> BINDING.matcher(method).matches());
  }

  /** JPA and plain MyBatis have no class for a duplicate key, so the driver's codes decide. */
  private static boolean isOfRow(Throwable cause) {
    return kindOf(cause) == Kind.ROW || DUPLICATE_KEY.matcher(sqlCodesOf(cause)).matches();
  }

  private static String sqlCodesOf(Throwable cause) {
    if (cause instanceof SQLException) {
      return ((SQLException) cause).getSQLState() + " " + ((SQLException) cause).getErrorCode();
    }
    for (Class<?> type = cause.getClass(); type != null; type = type.getSuperclass()) {
      if (type.getName().equals("io.r2dbc.spi.R2dbcException")) {
        Method state = ClassUtils.getMethod(type, "getSqlState");
        Method code = ClassUtils.getMethod(type, "getErrorCode");
        return ReflectionUtils.invokeMethod(state, cause)
            + " "
            + ReflectionUtils.invokeMethod(code, cause);
      }
    }
    return "";
  }

  private static Kind kindOf(Throwable cause) {
    Kind kind = nearest(KINDS, cause);
    return kind == null ? Kind.UNLISTED : kind;
  }

  private static List<Throwable> causesOf(Throwable thrown) {
    List<Throwable> causes = new ArrayList<>();
    for (Throwable cause = thrown; cause != null && causes.size() < CAUSES_MAX; ) {
      causes.add(cause);
      cause = cause.getCause();
    }
    return causes;
  }

  /** Each group is a package, a colon, and names within that package. */
  private static void list(Kind kind, String... groups) {
    for (String group : groups) {
      String[] parts = group.split(": ");
      for (String name : parts[1].split(" ")) {
        KINDS.put(parts[0] + "." + name, kind);
      }
    }
  }
}
