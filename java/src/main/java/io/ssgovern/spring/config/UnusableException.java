package io.ssgovern.spring.config;

/** The application cannot use its items. The message quotes no value, and there is no cause. */
final class UnusableException extends IllegalStateException {
  private static final long serialVersionUID = 1;

  UnusableException(String message) {
    super(message);
  }
}
