package io.ssgovern.spring.config;

import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.actuate.endpoint.SanitizingFunction;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Follows the items of {@code spring.config.import=ssgovern:ITEM}, and hides their secrets. */
@AutoConfiguration
@Conditional(ItemsAutoConfiguration.HasImports.class)
public class ItemsAutoConfiguration {
  private static final Log LOG = LogFactory.getLog(ItemsAutoConfiguration.class);

  @Bean
  ItemFollower ssGovernItemFollower(ConfigurableApplicationContext context) {
    return new ItemFollower(context, ImportedItems.of(context.getEnvironment()));
  }

  /** Runs before any bean exists, because Spring logs the value that it could not inject. */
  @Bean
  static BeanFactoryPostProcessor ssGovernItemsAtStart(ConfigurableEnvironment environment) {
    ImportedItems imports = ImportedItems.of(environment);
    imports.live = environment;
    if (!imports.startWarning.isEmpty()) {
      LOG.warn(imports.startWarning);
    }
    LOG.info("starting with " + ImportedItems.describe(imports.used));
    return beans -> {
      if (imports.used.values().stream().anyMatch(item -> item.isSecret)) {
        new DryRun(beans, new BindingPoints(beans, environment))
            .checkSecrets(environment, imports.secrets);
      }
    };
  }

  /** Actuator's endpoints {@code env} and {@code configprops} pass each value through this. */
  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.actuate.endpoint.SanitizingFunction")
  @Conditional(HasImports.class)
  static class Masking {
    @Bean
    @Order(Ordered.HIGHEST_PRECEDENCE)
    SanitizingFunction ssGovernSecretMasking(Environment environment) {
      Secrets secrets = ImportedItems.of(environment).secrets;
      return data ->
          secrets.isSecret(data.getPropertySource())
                  || secrets.isIn(String.valueOf(data.getValue()))
              ? data.withValue(Secrets.MASK)
              : data;
    }
  }

  static final class HasImports implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      return ImportedItems.of(context.getEnvironment()) != null;
    }
  }
}
