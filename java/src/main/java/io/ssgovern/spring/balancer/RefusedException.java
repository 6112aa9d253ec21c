package io.ssgovern.spring.balancer;

/**
 * Leads from the balancer back to a client's hook, which answers the call in the service's place.
 */
public final class RefusedException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Without a stack trace, because rejections must stay cheap in a flood. */
  RefusedException(String message) {
    super(message, null, false, false);
  }
}
