package io.ssgovern.spring.settings;

/** Stops an application's start, with advice that Boot prints in place of a stack trace. */
public final class StartupException extends IllegalStateException {
  private static final long serialVersionUID = 1;

  /** What the user should do, as a full sentence. */
  public final String action;

  /** Neither text may quote a secret. */
  public StartupException(String problem, String action) {
    super(problem);
    this.action = action;
  }
}
