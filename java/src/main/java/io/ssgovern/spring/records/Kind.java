package io.ssgovern.spring.records;

/** The calls that are counted in one histogram. Mirrors the SDK's {@code telemetry/messages.py}. */
public final class Kind {
  /** The fields of {@code TelemetryReport} that hold histograms. */
  public enum Part {
    SERVED(9),
    SENT(9),
    RETRIED(14),
    ATTEMPTS(15),
    EJECTED(16),
    WAITING(17);

    final int field;

    Part(int field) {
      this.field = field;
    }
  }

  /** Stands for every name beyond a limit, and for a path that no route knows. */
  public static final String OTHER = "{other}";

  /** The classes 1 to 5 are those of HTTP's statuses. */
  static final int NO_ANSWER = 0;

  static final int REFUSED = 6;
  static final int SWITCHED = 7;

  /** The caller left before the response began. The collector decides whether that is a failure. */
  static final int ABANDONED = 8;

  /** A limit of the caller has refused the call, which says nothing about the callee. */
  static final int LIMITED = 9;

  /** Added to the class of a response below 500 that its service has marked as failed. */
  static final int MARKED = 10;

  static final int ROUTE_CHARS_MAX = 128;
  private static final int METHOD_CHARS_MAX = 16;

  final Part part;
  final String peer;
  final String route;
  final String method;
  final int statusClass;
  final String lane;
  private final String version;
  private final String instance;
  private final int hash;

  /** A kind of call. {@code version} is that of the callee. */
  Kind(
      Part part,
      String peer,
      String route,
      String method,
      int status,
      String lane,
      String version) {
    this(
        part,
        peer,
        cut(route, ROUTE_CHARS_MAX),
        cut(method, METHOD_CHARS_MAX),
        status,
        lane,
        version,
        "");
  }

  /** Something that is counted for one instance of a callee. */
  public Kind(Part part, String callee, String instance, String version, int statusClass) {
    this(part, callee, "", "", statusClass, "", version, instance);
  }

  private Kind(
      Part part,
      String peer,
      String route,
      String method,
      int statusClass,
      String lane,
      String version,
      String instance) {
    this.part = part;
    this.peer = peer;
    this.route = route;
    this.method = method;
    this.statusClass = statusClass;
    this.lane = lane;
    this.version = version;
    this.instance = instance;
    int ofCall = (peer.hashCode() * 31 + route.hashCode()) * 31 + method.hashCode();
    int ofPlace = (lane.hashCode() * 31 + version.hashCode()) * 31 + instance.hashCode();
    hash = ((ofCall * 31 + ofPlace) * 31 + statusClass) * 31 + part.ordinal();
  }

  /** A 304 is a success. A status of 0 or beyond 599 has no class. */
  static int classOf(int status, int otherwise) {
    return status == 304 ? 2 : status >= 100 && status < 600 ? status / 100 : otherwise;
  }

  /** Returns the kind under which these calls count if there are too many kinds. */
  Kind overflow(boolean keepsCallee) {
    String named = keepsCallee && part != Part.SERVED ? peer : OTHER;
    return part == Part.ATTEMPTS
        ? new Kind(part, named, OTHER, keepsCallee ? version : "", statusClass)
        : new Kind(part, named, OTHER, OTHER, statusClass, "", "");
  }

  /** Whether this counts the attempts that have ended at the instance of another kind. */
  boolean endsAttemptsOf(Kind other) {
    return part == Part.ATTEMPTS && peer.equals(other.peer) && instance.equals(other.instance);
  }

  /**
   * Whether a rule has answered these calls, which is no error. A limit answers 429. If a switch's
   * answer were an error, the alarm that has turned it on could never clear.
   */
  boolean isTurnedAway() {
    return statusClass == SWITCHED
        || statusClass == LIMITED
        || statusClass == REFUSED && part == Part.SERVED;
  }

  /** Starts a {@code ReportedCalls}. */
  Proto encoded() {
    return new Proto()
        .flag(2, part == Part.SERVED)
        .text(3, peer)
        .text(4, route)
        .text(5, method)
        .number(6, isTurnedAway() ? 4 : statusClass == REFUSED ? NO_ANSWER : statusClass % MARKED)
        .text(7, lane)
        .text(8, version)
        .text(11, instance)
        .flag(12, statusClass > MARKED);
  }

  static String cut(String text, int charsMax) {
    return text.length() > charsMax ? text.substring(0, charsMax) : text;
  }

  @Override
  public int hashCode() {
    return hash;
  }

  @Override
  public boolean equals(Object object) {
    Kind other = object instanceof Kind ? (Kind) object : null;
    return other != null
        && part == other.part
        && statusClass == other.statusClass
        && route.equals(other.route)
        && peer.equals(other.peer)
        && method.equals(other.method)
        && lane.equals(other.lane)
        && version.equals(other.version)
        && instance.equals(other.instance);
  }
}
