package io.ssgovern.spring.config;

import io.ssgovern.spring.internals.StaticFields;
import io.ssgovern.spring.settings.SpringDefaults;
import java.lang.annotation.Annotation;
import java.lang.reflect.Executable;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.core.MethodParameter;
import org.springframework.core.convert.TypeDescriptor;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.validation.annotation.Validated;

/** The places at which beans get properties. Finding them creates no bean. */
final class BindingPoints {
  static final String REFRESH_SCOPE = "refresh";

  /** A bean with {@code @ConfigurationProperties}. */
  static final class Prefixed {
    String name;
    Class<?> type;
    ConfigurationProperties annotation;
    ConfigurationPropertyName prefix;
    boolean isValidated;

    /** Whether a method creates the bean, and may set properties. */
    boolean hasFactory;

    /** Whether a setter writes a static field, which a copy shares with the bean. */
    boolean hasStaticSetters;

    /** Whether a refresh leaves the bean as it is. */
    boolean isFixed;
  }

  /** A field or parameter with {@code @Value}. */
  static final class Injected {
    final String bean;
    final String expression;
    final TypeDescriptor type;
    final boolean isFixed;

    Injected(String bean, TypeDescriptor type, boolean isFixed) {
      this.bean = publicName(bean);
      this.expression = type.getAnnotation(Value.class).value();
      this.type = type;
      this.isFixed = isFixed;
    }

    /** Leaves out a default value, which may be a password. */
    @Override
    public String toString() {
      return expression.replaceAll(":.*", "}") + " of the bean " + bean;
    }
  }

  final List<Prefixed> prefixed = new ArrayList<>();
  final List<Injected> injected = new ArrayList<>();

  BindingPoints(ConfigurableListableBeanFactory beans, Environment environment) {
    List<String> never =
        Arrays.asList(
            environment
                .getProperty(SpringDefaults.NEVER_REFRESHABLE, SpringDefaults.HIKARI)
                .split(","));
    for (String name : beans.getBeanDefinitionNames()) {
      BeanDefinition definition = beans.getMergedBeanDefinition(name);
      if (definition.isAbstract()
          || beans.containsBeanDefinition(ScopedProxyUtils.getTargetBeanName(name))) {
        continue;
      }
      Object proxied = definition.getAttribute(AutoProxyUtils.ORIGINAL_TARGET_CLASS_ATTRIBUTE);
      Class<?> found = proxied == null ? beans.getType(name, false) : (Class<?>) proxied;
      if (found == null) {
        continue;
      }
      Class<?> type = ClassUtils.getUserClass(found);
      Prefixed bean = new Prefixed();
      bean.annotation = beans.findAnnotationOnBean(name, ConfigurationProperties.class, false);
      if (bean.annotation != null) {
        bean.name = name;
        bean.type = type;
        bean.prefix = ConfigurationPropertyName.of(bean.annotation.prefix());
        bean.isValidated = beans.findAnnotationOnBean(name, Validated.class, false) != null;
        bean.hasStaticSetters = StaticFields.haveSetters(type);
        bean.hasFactory = definition.getFactoryMethodName() != null;
        bean.isFixed =
            definition.isSingleton()
                && (isImmutable(definition)
                    || never.contains(name)
                    || never.contains(type.getName()));
        prefixed.add(bean);
      }
      // A prototype that was injected somewhere is not created again.
      boolean isKept = definition.isPrototype() && beans.getDependentBeans(name).length > 0;
      for (TypeDescriptor descriptor : parametersAndFields(type, definition)) {
        injected.add(new Injected(name, descriptor, definition.isSingleton() || isKept));
      }
    }
  }

  /** Returns the name by which other beans know a bean, which may be that of its proxy. */
  static String publicName(String bean) {
    return ScopedProxyUtils.isScopedTarget(bean) ? bean.replaceFirst(".*?[.]", "") : bean;
  }

  /** The attribute's name and type differ between Boot 2 and 3. */
  private static boolean isImmutable(BeanDefinition definition) {
    return Stream.of(definition.attributeNames())
        .filter(attribute -> attribute.endsWith("BindMethod"))
        .anyMatch(
            attribute -> "VALUE_OBJECT".equals(String.valueOf(definition.getAttribute(attribute))));
  }

  private static List<TypeDescriptor> parametersAndFields(
      Class<?> type, BeanDefinition definition) {
    List<TypeDescriptor> found = new ArrayList<>();
    List<Executable> methods = new ArrayList<>();
    Method factory = ((RootBeanDefinition) definition).getResolvedFactoryMethod();
    try {
      methods.addAll(
          Arrays.<Executable>asList(
              factory == null ? type.getDeclaredConstructors() : new Executable[] {factory}));
      ReflectionUtils.doWithFields(
          type,
          field -> found.add(new TypeDescriptor(field)),
          field -> field.isAnnotationPresent(Value.class));
      ReflectionUtils.doWithMethods(
          type,
          method -> found.add(new TypeDescriptor(new Setter(method))),
          method -> method.isAnnotationPresent(Value.class) && method.getParameterCount() == 1);
    } catch (LinkageError | IllegalStateException needsAnAbsentLibrary) {
      // Spring cannot inject into such a class either.
      return found;
    }
    methods.stream()
        .flatMap(method -> Stream.of(method.getParameters()))
        .filter(parameter -> parameter.isAnnotationPresent(Value.class))
        .forEach(
            parameter -> found.add(new TypeDescriptor(MethodParameter.forParameter(parameter))));
    return found;
  }

  /** The parameter of a method that itself has the annotation. */
  private static final class Setter extends MethodParameter {
    Setter(Method method) {
      super(method, 0);
    }

    @Override
    public Annotation[] getParameterAnnotations() {
      return getMethodAnnotations();
    }
  }
}
