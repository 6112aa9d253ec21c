package io.ssgovern.spring.records;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Counts the calls to databases by statement, and chooses those that become spans. Mirrors the
 * SDK's {@code telemetry/statements.py}.
 *
 * <p>No I/O. Safe for any thread. Invariants: nothing that is reported has a value or an error's
 * message. Every call is counted once, under a bounded number of names. Each statement that is in
 * use has a recent span, its example, which carries its text to the collector.
 */
public final class Statements {
  /** How a call has ended. */
  public enum Outcome {
    GOOD(2),
    /** An error that applications provoke in their normal work, such as a duplicate key. */
    EXPECTED(4),
    FAILED(5);

    private final int statusClass;

    Outcome(int statusClass) {
      this.statusClass = statusClass;
    }
  }

  private static final int STATEMENTS_MAX = 500;
  private static final int NAME_CHARS_MAX = 120;
  private static final double IDLE_S = 3_600;
  private static final double EXAMPLE_S = 300;
  private static final double SLOW_S = 1;
  private static final String EXAMPLE = "example";

  /** A call becomes its statement's new example if it is this much slower than the last one. */
  private static final double OUTLIER_FACTOR = 2;

  private static final double OUTLIER_S_MIN = 0.005;

  /** When a statement needs its next example. */
  private static final class Example {
    volatile double dueS = Double.NEGATIVE_INFINITY;
    volatile double outlierS;
  }

  /** Whether the settings ask for statements. */
  public volatile boolean isWanted = true;

  private final Recorder recorder;
  private final String service;
  private final Example overflow = new Example();
  private final Map<Kind, Example> known = new ConcurrentHashMap<>();
  private final SqlCache texts = new SqlCache();

  Statements(Recorder recorder, String service) {
    this.recorder = recorder;
    this.service = service;
  }

  public boolean isOn() {
    return isWanted && recorder.isOn();
  }

  /**
   * Names a database as OpenTelemetry does. The address is empty for a file or an unknown place.
   */
  public String nameOf(String system, String address) {
    return system + "@" + (address.isEmpty() ? service : address);
  }

  /**
   * Starts the record of an SQL statement.
   *
   * @param served the span of the request that causes it, or null
   */
  public Call startSql(String database, String sql, Trace served, String lane) {
    return new Call(database, texts.of(database, sql), served, lane);
  }

  /** Like {@link #startSql}, for a command of which only the name is recorded. */
  public Call startCommand(String database, String name, Trace served, String lane) {
    return new Call(database, new SqlText(name, name), served, lane);
  }

  /** Frees the places of the statements that have not run for a long time. */
  void forgetUnused() {
    double sinceS = recorder.runtime.nowS() - IDLE_S;
    known.values().removeIf(example -> example.dueS <= sinceS);
  }

  static String systemOf(String database) {
    return database.substring(0, database.indexOf('@'));
  }

  /** One call to a database. Any thread may end it. */
  public final class Call {
    private final String database;
    private final SqlText statement;
    private final Trace served;
    private final String lane;
    private final double startedS = recorder.runtime.nowS();
    private String route;
    private Outcome outcome;
    private String error;
    private double durationS;

    private Call(String database, SqlText statement, Trace served, String lane) {
      this.database = database;
      this.statement = statement;
      this.served = served;
      this.lane = lane;
    }

    /** Counts the call. {@code failure} is null if it is good. */
    public void end(Outcome ending, Throwable failure) {
      double nowS = recorder.runtime.nowS();
      durationS = nowS - startedS;
      outcome = ending;
      error = failure == null ? null : failure.getClass().getName();
      route = statement.route;
      Kind good = kindOf(Outcome.GOOD, "");
      Example example = known.get(good);
      if (example == null && known.size() < STATEMENTS_MAX) {
        example = known.computeIfAbsent(good, any -> new Example());
      } else if (example == null) {
        example = overflow;
        route = Kind.OTHER;
      }
      boolean isUsual = ending == Outcome.GOOD && lane.isEmpty() && example != overflow;
      recorder.counts.add(isUsual ? good : kindOf(ending, lane), durationS);

      boolean isExample = nowS >= example.dueS || durationS >= example.outlierS;
      boolean isNotable = isExample || ending == Outcome.FAILED || durationS > SLOW_S;
      if (isNotable && (served == null || served.statements().admitsNotable())) {
        if (isExample) {
          example.dueS = nowS + EXAMPLE_S;
          example.outlierS = Math.max(OUTLIER_FACTOR * durationS, OUTLIER_S_MIN);
        }
        keep(isExample ? EXAMPLE : ending == Outcome.FAILED ? "error" : "slow");
      } else if (served != null) {
        served.statements().addOrdinary(this);
      }
    }

    private Kind kindOf(Outcome ending, String inLane) {
      return new Kind(Kind.Part.SENT, database, route, "", ending.statusClass, inLane, "");
    }

    /** Queues the span. */
    void keep(String reason) {
      Outbox outbox = recorder.outbox;
      Backlog backlog = EXAMPLE.equals(reason) ? outbox.examples : outbox.statements;
      if (!backlog.admits()) {
        return;
      }
      Map<String, Object> attributes = new LinkedHashMap<>();
      attributes.put("db.system.name", systemOf(database));
      attributes.put("db.query.text", statement.text);
      attributes.put("error.type", error);
      attributes.put("ssg.kept", reason);
      Trace span = served == null ? Trace.root(false) : served.child();
      double agoS = recorder.runtime.nowS() - startedS;
      backlog.add(
          10,
          span.writeParent(span.writeIds(new Proto(), 1), 3)
              .text(4, statement.text.length() <= NAME_CHARS_MAX ? statement.text : route)
              .number(5, RecordedCall.CLIENT)
              .number(6, recorder.wallUs.getAsLong() - Math.round(agoS * 1e6))
              .number(7, Math.round(durationS * 1e6))
              .flag(8, outcome == Outcome.FAILED)
              .text(9, database)
              .text(10, route)
              .text(11, lane)
              .texts(12, attributes));
    }
  }
}
