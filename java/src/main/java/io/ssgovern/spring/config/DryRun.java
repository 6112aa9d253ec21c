package io.ssgovern.spring.config;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.function.Supplier;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.ConversionNotSupportedException;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.properties.ConfigurationPropertiesBinding;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.AbstractBindHandler;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.PropertySourcesPlaceholdersResolver;
import org.springframework.boot.context.properties.bind.UnboundConfigurationPropertiesException;
import org.springframework.boot.context.properties.bind.handler.IgnoreErrorsBindHandler;
import org.springframework.boot.context.properties.bind.handler.IgnoreTopLevelConverterNotFoundBindHandler;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.bind.validation.BindValidationException;
import org.springframework.boot.context.properties.bind.validation.ValidationBindHandler;
import org.springframework.boot.context.properties.bind.validation.ValidationErrors;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.boot.convert.ApplicationConversionService;
import org.springframework.boot.logging.LogLevel;
import org.springframework.core.convert.converter.Converter;
import org.springframework.core.convert.converter.GenericConverter;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.validation.FieldError;
import org.springframework.validation.ObjectError;
import org.springframework.validation.Validator;

/**
 * Binds copies of the beans to a changed environment, to learn whether the real ones could be.
 *
 * <p>Invariants: no bean changes, and no result quotes a value. A copy lacks what a {@code @Bean}
 * method sets, so a fault counts only if the environment in use does not have it too.
 */
final class DryRun {
  private static final String JSR_303 =
      "org.springframework.validation.beanvalidation.LocalValidatorFactoryBean";

  private final ConfigurableListableBeanFactory beans;
  private final BindingPoints bindings;
  private Validator annotations;

  DryRun(ConfigurableListableBeanFactory beans, BindingPoints bindings) {
    this.beans = beans;
    this.bindings = bindings;
  }

  /** Throws InvalidConfigurationException if a bean cannot have the properties after a change. */
  void check(EnvironmentDiff change) {
    for (BindingPoints.Prefixed prefixed : bindings.prefixed) {
      if (change.touches(prefixed.prefix)) {
        requireNoNew(faults(prefixed, change.after), () -> faults(prefixed, change.before));
      }
    }
    for (BindingPoints.Injected injected : bindings.injected) {
      if (change.affects(injected.expression)) {
        requireNoNew(faults(injected, change.after), () -> faults(injected, change.before));
      }
    }
    requireNoNew(faultsOfLevels(change.after), () -> faultsOfLevels(change.before));
  }

  /** Throws InvalidConfigurationException if a secret cannot be converted for a {@code @Value}. */
  void checkSecrets(Environment environment, Secrets secrets) {
    for (BindingPoints.Injected injected : bindings.injected) {
      String text = environment.resolvePlaceholders(injected.expression);
      if (!text.contains("${") && !text.equals(injected.expression) && secrets.isIn(text)) {
        requireNoNew(faults(injected, environment), Collections::emptyList);
      }
    }
  }

  private static void requireNoNew(List<String> after, Supplier<List<String>> before) {
    List<String> added = new ArrayList<>(after);
    if (!added.isEmpty()) {
      added.removeAll(before.get());
    }
    if (!added.isEmpty()) {
      throw new InvalidConfigurationException(String.join("; ", added));
    }
  }

  /** Returns what keeps a value from being injected. An expression is not evaluated. */
  private List<String> faults(BindingPoints.Injected point, Environment environment) {
    String text;
    try {
      text = environment.resolveRequiredPlaceholders(point.expression);
    } catch (IllegalArgumentException e) {
      return Collections.singletonList(point + " has no value");
    }
    try {
      if (!text.contains("#{")) {
        beans.getTypeConverter().convertIfNecessary(text, point.type.getType(), point.type);
      }
      return Collections.emptyList();
    } catch (ConversionNotSupportedException registeredLater) {
      return Collections.emptyList();
    } catch (RuntimeException e) {
      return Collections.singletonList(
          point + " is no valid " + point.type.getType().getSimpleName());
    }
  }

  private List<String> faults(BindingPoints.Prefixed bean, Environment environment) {
    try {
      copy(bean, environment);
      return Collections.emptyList();
    } catch (BindException e) {
      return described(e);
    }
  }

  /**
   * Returns a new object of a bean's class, bound and validated unless it has static setters.
   * Throws BindException.
   */
  Object copy(BindingPoints.Prefixed bean, Environment environment) {
    BindHandler handler = new IgnoreTopLevelConverterNotFoundBindHandler();
    if (bean.annotation.ignoreInvalidFields()) {
      handler = new IgnoreErrorsBindHandler(handler);
    }
    if (!bean.annotation.ignoreUnknownFields()) {
      handler = new NoUnboundElementsBindHandler(handler, new UnboundElementsSourceFilter());
    }
    handler =
        bean.hasStaticSetters
            ? new WithoutSetters(handler, bean.prefix)
            : new ValidationBindHandler(handler, validators(bean));
    return binder(environment).bindOrCreate(bean.prefix, Bindable.of(bean.type), handler);
  }

  private static List<String> faultsOfLevels(Environment environment) {
    try {
      Binder.get(environment).bind("logging.level", Bindable.mapOf(String.class, LogLevel.class));
      return Collections.emptyList();
    } catch (BindException e) {
      return described(e);
    }
  }

  private static List<String> described(BindException failure) {
    Throwable cause = failure.getCause();
    List<String> found = new ArrayList<>();
    if (cause instanceof BindValidationException) {
      ValidationErrors errors = ((BindValidationException) cause).getValidationErrors();
      for (ObjectError violation : errors) {
        String field =
            violation instanceof FieldError ? "." + ((FieldError) violation).getField() : "";
        found.add(errors.getName() + field + " violates " + violation.getCode());
      }
    } else if (cause instanceof UnboundConfigurationPropertiesException) {
      ((UnboundConfigurationPropertiesException) cause)
          .getUnboundProperties()
          .forEach(property -> found.add(property.getName() + " is unknown"));
    } else {
      Class<?> type = failure.getTarget().getType().toClass();
      found.add(failure.getName() + " is no valid " + type.getSimpleName());
    }
    return found;
  }

  private Binder binder(Environment environment) {
    ApplicationConversionService conversion = new ApplicationConversionService();
    String mark = ConfigurationPropertiesBinding.VALUE;
    BeanFactoryAnnotationUtils.qualifiedBeansOfType(beans, GenericConverter.class, mark)
        .values()
        .forEach(conversion::addConverter);
    for (Converter<?, ?> converter :
        BeanFactoryAnnotationUtils.qualifiedBeansOfType(beans, Converter.class, mark).values()) {
      // A lambda does not tell its types. Its properties then fail alike before and after.
      if (!converter.getClass().isSynthetic()) {
        conversion.addConverter(converter);
      }
    }
    return new Binder(
        ConfigurationPropertySources.get(environment),
        new PropertySourcesPlaceholdersResolver(environment),
        conversion,
        beans::copyRegisteredEditorsTo);
  }

  private Validator[] validators(BindingPoints.Prefixed bean) {
    List<Validator> found = new ArrayList<>();
    String own = EnableConfigurationProperties.VALIDATOR_BEAN_NAME;
    if (beans.containsBean(own)) {
      found.add(beans.getBean(own, Validator.class));
    }
    if (bean.isValidated && annotations == null && hasAnnotations()) {
      // By name, because its own class refers to javax or to jakarta.
      Object made = BeanUtils.instantiateClass(ClassUtils.resolveClassName(JSR_303, null));
      annotations = (Validator) beans.initializeBean(made, "ssGovernDryRunValidator");
    }
    if (bean.isValidated && annotations != null) {
      found.add(annotations);
    }
    return found.toArray(new Validator[0]);
  }

  private static boolean hasAnnotations() {
    return ClassUtils.isPresent("org.hibernate.validator.HibernateValidator", null);
  }

  /** Converts a bean's properties, but neither passes them to its setters nor merges them. */
  private static final class WithoutSetters extends AbstractBindHandler {
    private final ConfigurationPropertyName prefix;

    WithoutSetters(BindHandler parent, ConfigurationPropertyName prefix) {
      super(parent);
      this.prefix = prefix;
    }

    @Override
    public <T> Bindable<T> onStart(
        ConfigurationPropertyName name, Bindable<T> target, BindContext context) {
      return super.onStart(
          name, prefix.isParentOf(name) ? target.withSuppliedValue(null) : target, context);
    }

    @Override
    public Object onSuccess(
        ConfigurationPropertyName name, Bindable<?> target, BindContext context, Object result) {
      Object converted = super.onSuccess(name, target, context, result);
      return prefix.isParentOf(name) ? null : converted;
    }
  }
}
