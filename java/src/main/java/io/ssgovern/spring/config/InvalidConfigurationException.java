package io.ssgovern.spring.config;

/** The application cannot use its items. The message quotes no value, and there is no cause. */
final class InvalidConfigurationException extends IllegalStateException {
  private static final long serialVersionUID = 1;

  InvalidConfigurationException(String message) {
    super(message);
  }
}
