package io.ssgovern.spring.settings;

import io.ssgovern.spring.settings.ConditionalOnFeature.Feature;
import org.springframework.boot.autoconfigure.condition.ConditionOutcome;
import org.springframework.boot.autoconfigure.condition.SpringBootCondition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Evaluates {@link ConditionalOnFeature}, and explains the result in Boot's condition report. */
final class OnFeatureCondition extends SpringBootCondition {
  @Override
  public ConditionOutcome getMatchOutcome(
      ConditionContext context, AnnotatedTypeMetadata metadata) {
    Feature feature =
        metadata.getAnnotations().get(ConditionalOnFeature.class).getEnum("value", Feature.class);
    return isOn(feature, context.getEnvironment())
        ? ConditionOutcome.match("the application has " + feature.settings)
        : ConditionOutcome.noMatch("it needs " + feature.settings);
  }

  private static boolean isOn(Feature feature, Environment environment) {
    if (feature == Feature.MARKED_FAILURES) {
      return isOn(Feature.FULL_MODE, environment) && Settings.marksFailures(environment);
    }
    return feature == Feature.FULL_MODE
        ? Settings.isFull(environment) && Settings.isOn(environment, "ssgovern.enabled")
        : Settings.isOn(environment, Settings.TIMEOUTS_AND_RETRIES);
  }
}
