package io.ssgovern.spring.methods;

import io.ssgovern.spring.balancer.Fallbacks;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Type;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.core.ResolvableType;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;

/** Turns a rule's {@code fallback}, or its {@code answer} of 2xx, into the result of a method. */
final class RuleAnswers {
  /** Stands for a rule that has no usable answer, because null is a result. */
  static final Object NONE = new Object();

  private static final String[] JACKSONS = {"tools.jackson", "com.fasterxml.jackson"};

  private final BeanFactory beans;
  private final Supplier<Fallbacks> fallbacks;
  private final Set<String> logged = ConcurrentHashMap.newKeySet();

  RuleAnswers(BeanFactory beans) {
    this.beans = beans;
    fallbacks = SingletonSupplier.of(() -> beans.getBean(Fallbacks.class));
  }

  Object of(Refusal refusal, GuardedMethod method) {
    Facts.Message call =
        new Facts.Message("", method.message.rpc(), null, "", name -> Collections.emptyList());
    Answer answer = fallbacks.get().answer(refusal, call);
    if (answer.status / 100 != 2) {
      return NONE;
    }
    try {
      return convert(answer, method.valueType());
    } catch (ReflectiveOperationException | IllegalArgumentException e) {
      if (logged.add(method + refusal.rule)) {
        LogFactory.getLog(RuleAnswers.class)
            .error(
                method + " ignores the answer of " + refusal.rule + ", which it cannot return",
                e instanceof InvocationTargetException ? e.getCause() : e);
      }
      return NONE;
    }
  }

  private Object convert(Answer answer, Type type) throws ReflectiveOperationException {
    Class<?> raw = ResolvableType.forType(type).toClass();
    String body = new String(answer.body, StandardCharsets.UTF_8);
    if (raw == void.class || raw == Void.class || body.isEmpty() && !raw.isPrimitive()) {
      return null;
    } else if (answer.headers.getOrDefault("content-type", "").contains("json")) {
      return readJson(body, type);
    } else if (raw.isInstance(body)) {
      return body;
    }
    throw new IllegalArgumentException("write the answer as `json`");
  }

  /** By reflection, because Boot 4 has Jackson 3, and an application may have neither. */
  private Object readJson(String body, Type type) throws ReflectiveOperationException {
    for (String jackson : JACKSONS) {
      String name = jackson + ".databind.ObjectMapper";
      Class<?> mappers = ClassUtils.isPresent(name, null) ? ClassUtils.forName(name, null) : null;
      Object mapper = mappers == null ? null : beans.getBeanProvider(mappers).getIfUnique();
      if (mapper != null) {
        Object wanted = mappers.getMethod("constructType", Type.class).invoke(mapper, type);
        Class<?> types = ClassUtils.forName(jackson + ".databind.JavaType", null);
        return mappers.getMethod("readValue", String.class, types).invoke(mapper, body, wanted);
      }
    }
    throw new IllegalArgumentException("the application needs one bean of Jackson's ObjectMapper");
  }
}
