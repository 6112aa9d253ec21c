package io.ssgovern.spring.config;

import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.diagnostics.FailureAnalysis;
import org.springframework.boot.diagnostics.FailureAnalyzer;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;

/** Reports a failed start in place of Spring, whose report would quote a secret. */
public final class SecretFailureAnalyzer implements FailureAnalyzer, Ordered {
  private static final int CAUSES_MAX = 50;

  private final ImportedItems imports;

  /** Called by Spring. */
  public SecretFailureAnalyzer(Environment environment) {
    imports = ImportedItems.of(environment);
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public FailureAnalysis analyze(Throwable failure) {
    if (imports == null || imports.used.values().stream().noneMatch(item -> item.isSecret)) {
      return null;
    }
    StringBuilder causes = new StringBuilder();
    boolean isBinding = false;
    Throwable each = failure;
    for (int depth = 0; each != null && depth < CAUSES_MAX; each = each.getCause(), depth++) {
      causes.append(each).append(System.lineSeparator());
      // Spring would add the value to these messages.
      isBinding |= each instanceof BindException;
    }
    return isBinding || imports.secrets.isIn(causes.toString())
        ? new FailureAnalysis(
            imports.secrets.masked(causes.toString()),
            "Correct the cause above. The values of secret items are shown as " + Secrets.MASK,
            null)
        : null;
  }
}
