package io.ssgovern.spring.calls;

import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Rules;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeParseException;
import java.util.List;

/** Decides whether an attempt of one call is followed by another, and after what pause. */
final class Retries {
  /** The longest Retry-After that a call without a time-out waits for. */
  private static final double RETRY_AFTER_S_MAX = 5;

  /** The attempt of the request that causes the call. */
  final int servedAttempt;

  private final Rules.Call plan;
  private final Facts.Message request;
  private final Callee callee;
  private final InstanceChooser chooser;

  Retries(Target.Decision decision, Callee callee, InstanceChooser chooser, int servedAttempt) {
    plan = decision.plan;
    request = decision.facts.message;
    this.callee = callee;
    this.chooser = chooser;
    this.servedAttempt = servedAttempt;
  }

  /** Whether an attempt may be repeated after the instance has received it. */
  boolean mayRepeat(Attempt attempt) {
    // The repeat of a call that has joined a transaction would add a second branch.
    return !request.isInTransaction()
        && attempt.number < plan.retry.attempts
        && plan.retry.methods.contains(request.method);
  }

  /** Whether the rule's field {@code on} names the outcome of an attempt. */
  boolean covers(Attempt attempt) {
    List<String> on = plan.retry.on;
    return attempt.error == null
        ? on.contains(Integer.toString(attempt.status))
            || on.contains(attempt.status / 100 + "xx")
            || attempt.mark != null && on.contains("marked")
        : on.contains(attempt.error);
  }

  /** Whether the rule allows a retry. {@code hasBody} says that the body can be sent again. */
  boolean allows(Attempt attempt, boolean hasBody) {
    String error = attempt.error;
    boolean isSafe =
        "connect".equals(error) || hasBody && ("refused".equals(error) || mayRepeat(attempt));
    // Without attempt-timeout, the time-out was that of the whole call or of the application.
    boolean isOver = "timeout".equals(error) && Double.isInfinite(plan.attemptTimeoutS);
    return covers(attempt) && isSafe && !isOver && attempt.number < plan.retry.attempts;
  }

  /** Spends the budget for a retry and returns its pause, or returns NO_RETRY. */
  long pauseMs(Attempt failed, double deadlineS, double nowS) {
    List<Target.Instance> next = chooser.candidates(nowS).instances;
    boolean hasUntried = !next.isEmpty() && !chooser.hasTried(next.get(0));
    if ("connect".equals(failed.error) && nowS < deadlineS && hasUntried) {
      // The request has not reached the service, so a retry adds no load.
      return 0;
    }
    // A 503 speaks for one instance. Other statuses, such as 429, speak of the caller.
    double demandedS = failed.retryAfterS;
    if (failed.status == 503
        && demandedS > 0
        && next.stream().noneMatch(instance -> instance.id.equals(failed.instance.id))) {
      demandedS =
          next.stream()
              .mapToDouble(instance -> callee.upstream(instance).restsUntilS - nowS)
              .min()
              .orElse(demandedS);
    }
    double jitter = 0.5 + callee.guard.runtime.random();
    double backoffS = plan.retry.backoffS * Math.pow(2, failed.number - 1) * jitter;
    double pauseS = Math.max(backoffS, demandedS);
    boolean isTooLate =
        nowS + pauseS >= deadlineS || demandedS > RETRY_AFTER_S_MAX && Double.isInfinite(deadlineS);
    // Calls that a retry causes are not retried, so the retries of a chain do not multiply.
    return isTooLate || servedAttempt > 1 || !callee.spendRetry(plan.retry.budget, nowS)
        ? Attempts.NO_RETRY
        : (long) Math.rint(pauseS * 1000);
  }

  /** Reads Retry-After. Returns 0 for a header that is neither seconds nor a date. */
  static double retryAfterS(String header) {
    String text = header == null || header.length() > 64 ? "" : header.trim();
    if (text.isEmpty()) {
      return 0;
    } else if (text.matches("[0-9]+([.][0-9]+)?")) {
      return Double.parseDouble(text);
    }
    try {
      long dateS = ZonedDateTime.parse(text, DateTimeFormatter.RFC_1123_DATE_TIME).toEpochSecond();
      return Math.max(0, dateS - System.currentTimeMillis() / 1000.0);
    } catch (DateTimeParseException malformed) {
      return 0;
    }
  }
}
