package io.ssgovern.spring.servers;

import io.ssgovern.spring.rules.BreakerRule;
import io.ssgovern.spring.settings.Settings;
import io.ssgovern.spring.settings.StartupException;
import java.beans.PropertyDescriptor;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.springframework.beans.BeanUtils;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.http.HttpEntity;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * The settings under {@code ssgovern.failures}: which exceptions and returned objects make a
 * request a marked failure. A name that the application lacks stops its start.
 */
final class FailurePolicy {
  private static final String PREFIX = "ssgovern.failures.";
  private static final Pattern RESULT =
      Pattern.compile("([\\w.$]+)[.](\\w+) *([=!])= *([\\w.-]+(?: *[|] *[\\w.-]+)*)");

  /** Equal in processes that mark the same failures; empty if this one marks none. */
  final String digest;

  /** Whether each class in the application's lists is a failure. */
  private final Map<String, Boolean> listed = new HashMap<>();

  private final List<Predicate<Object>> results;

  FailurePolicy(Environment environment) {
    boolean isOn = Settings.isOn(environment, PREFIX + "enabled");
    Set<String> recorded = isOn ? classes(environment, "record") : Collections.emptySet();
    Set<String> ignored = isOn ? classes(environment, "ignore") : Collections.emptySet();
    Set<String> tests = isOn ? listed(environment, "results") : Collections.emptySet();
    recorded.forEach(name -> listed.put(name, true));
    ignored.forEach(name -> listed.put(name, false));
    results = tests.stream().map(FailurePolicy::resultTest).collect(Collectors.toList());
    String all = Arrays.asList(recorded, ignored, tests).toString().replace(" ", "");
    digest = isOn ? BreakerRule.MARK + ":" + Integer.toHexString(all.hashCode()) : "";
  }

  boolean isFailure(Throwable thrown, boolean isCommitted) {
    return !digest.isEmpty()
        && FailureOrigins.isFailure(
            thrown, cause -> FailureOrigins.nearest(listed, cause), isCommitted);
  }

  boolean judgesResults() {
    return !results.isEmpty();
  }

  boolean isFailingResult(Object returned) {
    Object body = returned instanceof HttpEntity ? ((HttpEntity<?>) returned).getBody() : returned;
    return results.stream().anyMatch(result -> result.test(body));
  }

  private static Set<String> listed(Environment environment, String name) {
    Bindable<List<String>> list = Bindable.listOf(String.class);
    return new TreeSet<>(
        Binder.get(environment).bind(PREFIX + name, list).orElse(Collections.emptyList()));
  }

  private static Set<String> classes(Environment environment, String setting) {
    Set<String> names = new TreeSet<>();
    for (String name : listed(environment, setting)) {
      Class<?> type = classNamed(name, setting);
      if (!Throwable.class.isAssignableFrom(type)) {
        throw new StartupException(
            PREFIX + setting + " names " + name + ", which is no exception",
            "List only subclasses of Throwable.");
      }
      names.add(type.getName());
    }
    return names;
  }

  private static Class<?> classNamed(String name, String setting) {
    if (!ClassUtils.isPresent(name, null)) {
      throw new StartupException(
          PREFIX + setting + " names the class " + name + ", which this application lacks",
          "Write the full name of the class, with its package.");
    }
    return ClassUtils.resolveClassName(name, null);
  }

  private static Predicate<Object> resultTest(String text) {
    Matcher parts = RESULT.matcher(text.trim());
    if (!parts.matches()) {
      throw new StartupException(
          PREFIX + "results has the entry '" + text + "', which is no comparison",
          "Write it as com.example.R.code == 500, or as com.example.R.code != 0|200.");
    }
    Class<?> type = classNamed(parts.group(1), "results");
    UnaryOperator<Object> property = reader(type, parts.group(2));
    boolean failsIfListed = parts.group(3).equals("=");
    List<String> values = Arrays.asList(parts.group(4).split(" *[|] *"));
    return result -> {
      Object value = type.isInstance(result) ? property.apply(result) : null;
      return value != null && values.contains(value.toString()) == failsIfListed;
    };
  }

  /** Reads a getter, the component of a record, or the entry of a map. */
  private static UnaryOperator<Object> reader(Class<?> type, String name) {
    PropertyDescriptor property = BeanUtils.getPropertyDescriptor(type, name);
    Method getter = property == null ? null : property.getReadMethod();
    if (getter == null && Map.class.isAssignableFrom(type)) {
      return map -> ((Map<?, ?>) map).get(name);
    }
    Method method = getter == null ? ClassUtils.getMethodIfAvailable(type, name) : getter;
    if (method == null || !Modifier.isPublic(method.getDeclaringClass().getModifiers())) {
      throw new StartupException(
          PREFIX + "results needs a public getter for " + name + " in " + type.getName(),
          "Correct the name, or make the class and its getter public.");
    }
    return result -> ReflectionUtils.invokeMethod(method, result);
  }
}
