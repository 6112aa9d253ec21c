package io.ssgovern.spring.settings;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.context.annotation.Conditional;

/** Matches if the application has turned an optional part of the starter on. */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@Conditional(OnFeatureCondition.class)
public @interface ConditionalOnFeature {
  /** The part that must be on. */
  Feature value();

  /** An optional part, with the settings that turn it on. */
  enum Feature {
    FULL_MODE("ssgovern.mode=full"),
    MARKED_FAILURES("ssgovern.mode=full without ssgovern.failures.enabled=false"),
    TIMEOUTS_AND_RETRIES("ssgovern.mode=full or ssgovern.timeouts-and-retries=true");

    final String settings;

    Feature(String settings) {
      this.settings = settings;
    }
  }
}
