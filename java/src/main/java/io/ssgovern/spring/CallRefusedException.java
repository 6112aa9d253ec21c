package io.ssgovern.spring;

/** A rule has refused the call of a {@link Guarded} method, which has therefore not run. */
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

  /** Returns switch, limit, breaker or fault. */
  public String kind() {
    return kind;
  }

  /** Returns the id of the rule, such as {@code mysql.limit#pool}. */
  public String rule() {
    return rule;
  }
}
