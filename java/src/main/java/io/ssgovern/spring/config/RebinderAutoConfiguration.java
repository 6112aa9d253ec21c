package io.ssgovern.spring.config;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.SearchStrategy;
import org.springframework.boot.context.properties.ConfigurationPropertiesBindHandlerAdvisor;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.context.properties.ConfigurationPropertiesBeans;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** Makes refreshes safe in an application that has items. Any other keeps Spring's rebinder. */
@AutoConfiguration(before = ConfigurationPropertiesRebinderAutoConfiguration.class)
@Conditional(RebinderAutoConfiguration.HasItems.class)
public class RebinderAutoConfiguration {
  /** Part of the name of each source that Spring Cloud Config's client has loaded from a node. */
  public static final String CONFIG_SOURCE = "ss-govern:";

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static ConfigurationPropertiesBindHandlerAdvisor ssGovernRebindAdvisor() {
    return Rebinder.advisor();
  }

  @Bean
  @Lazy(false)
  @ConditionalOnMissingBean(
      value = ConfigurationPropertiesRebinder.class,
      search = SearchStrategy.CURRENT)
  InPlaceRebinder configurationPropertiesRebinder(
      ObjectProvider<ConfigurationPropertiesBeans> bound, ConfigurableApplicationContext context) {
    // The application may have excluded Spring's auto-configuration, and then nothing is bound.
    return new InPlaceRebinder(bound.getIfAvailable(ConfigurationPropertiesBeans::new), context);
  }

  static final class HasItems implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      ConfigurableEnvironment environment = (ConfigurableEnvironment) context.getEnvironment();
      return ImportedItems.of(environment) != null
          || environment.getProperty("ssgovern.enabled", Boolean.class, true)
              && environment.getPropertySources().stream()
                  .anyMatch(source -> source.getName().contains(CONFIG_SOURCE));
    }
  }
}
