package io.ssgovern.spring;

import io.ssgovern.spring.election.Term;

/**
 * The term under which this thread runs a {@link LeaderOnly} method.
 *
 * <p>With {@code ssgovern.enabled=false}, there is no election: such a method always runs, and its
 * token is 0. Otherwise, both methods throw IllegalStateException in any other thread.
 */
public final class Leadership {

  private Leadership() {}

  /** Returns the fencing token, which is higher than that of every earlier leader. */
  public static long token() {
    return Term.ofThread().token;
  }

  /** Returns false once the lease has run out or a handover has begun. A long job then returns. */
  public static boolean isHeld() {
    return Term.ofThread().isHeld();
  }
}
