package io.ssgovern.spring.databases;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Statements;
import io.ssgovern.spring.records.Statements.Outcome;
import io.ssgovern.spring.threads.CallContextHolder;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;

/**
 * Records the executions of statements for all hooks of JDBC.
 *
 * <p>Data sources wrap and route to each other, so one execution may pass several hooks. Only the
 * innermost records it, because that one knows the real database and statement.
 */
final class JdbcCalls {
  private static final int URLS_MAX = 1_000;

  /** The executions that this thread has recorded. */
  private static final ThreadLocal<int[]> RECORDED = ThreadLocal.withInitial(() -> new int[1]);

  private final Supplier<Recorder> recorder;
  private final Map<String, String> databases = new ConcurrentHashMap<>();

  JdbcCalls(Supplier<Recorder> recorder) {
    this.recorder = recorder;
  }

  /** Whether executions are recorded now. The other methods need this to have been true. */
  boolean isOn() {
    Recorder connected = recorder.get();
    return connected != null && connected.statements.isOn();
  }

  /** Returns the name of the database behind a connection. */
  String databaseOf(Connection connection) {
    try {
      return databaseAt(connection.getMetaData().getURL());
    } catch (SQLException | RuntimeException e) {
      LogFactory.getLog(JdbcCalls.class).debug("a connection has no URL: " + e.getClass());
      return databaseAt(null);
    }
  }

  /** Returns the name of the database at a URL, which may be null. */
  String databaseAt(String url) {
    if (databases.size() >= URLS_MAX) {
      databases.clear();
    }
    return databases.computeIfAbsent(
        Objects.toString(url, ""),
        text -> {
          JdbcUrl parsed = new JdbcUrl(text);
          return recorder.get().statements.nameOf(parsed.system, parsed.address);
        });
  }

  /** Starts an execution, which the same thread must end. The statement may be null. */
  Execution start(String database, String sql) {
    CallContext context = CallContextHolder.context();
    Statements statements = recorder.get().statements;
    return new Execution(
        statements.startSql(database, sql == null ? "" : sql, context.span, context.lane));
  }

  static final class Execution {
    private final int[] recorded = RECORDED.get();
    private final int recordedBefore = recorded[0];
    private final Statements.Call call;

    private Execution(Statements.Call call) {
      this.call = call;
    }

    /** Takes what the execution has thrown, or null. */
    void end(Throwable failure) {
      if (recorded[0] == recordedBefore) {
        recorded[0]++;
        call.end(outcomeOf(failure), failure);
      }
    }

    /** The class 23 of SQLSTATE is that of violated constraints. */
    private static Outcome outcomeOf(Throwable failure) {
      String state = failure instanceof SQLException ? ((SQLException) failure).getSQLState() : "";
      boolean isExpected = state != null && state.startsWith("23");
      return failure == null ? Outcome.GOOD : isExpected ? Outcome.EXPECTED : Outcome.FAILED;
    }
  }
}
