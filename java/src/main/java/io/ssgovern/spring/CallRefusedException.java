package io.ssgovern.spring;

/**
 * A rule has refused the call of a {@link Guarded} method, which has therefore not run. With {@code
 * ssgovern.refusals=throw}, exception handlers also receive it for a refused HTTP request.
 */
public final class CallRefusedException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String kind;
  private final String rule;

  /** Without a stack trace, because rejections must stay cheap in a flood. */
  public CallRefusedException(String message, String kind, String rule) {
    super(message, null, true, false);
    this.kind = kind;
    this.rule = rule;
  }

  /** Returns switch, limit, breaker, fault or deadline. */
  public String kind() {
    return kind;
  }

  /** Returns the usual HTTP status: 429 for a limit, 504 for a deadline, and otherwise 503. */
  public int status() {
    return "limit".equals(kind) ? 429 : "deadline".equals(kind) ? 504 : 503;
  }

  /** Returns the id of the rule, such as {@code mysql.limit#pool}. */
  public String rule() {
    return rule;
  }
}
