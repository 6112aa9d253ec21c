package io.ssgovern.spring.internals;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.util.ReflectionUtils;

/** The values of the static fields of some classes, to which they can return. */
public final class StaticFields {
  private final Map<Field, Object> values = new HashMap<>();

  /** Whether a class has a setter with the name of one of its static fields. */
  public static boolean haveSetters(Class<?> type) {
    return variablesOf(type).stream()
        .map(field -> "set" + field.getName().replace("_", ""))
        .anyMatch(
            setter ->
                Stream.of(type.getMethods())
                    .anyMatch(method -> method.getName().equalsIgnoreCase(setter)));
  }

  /** Remembers the static fields of a class, its base classes and its nested classes. */
  public void add(Class<?> type) {
    for (Field field : variablesOf(type)) {
      ReflectionUtils.makeAccessible(field);
      values.put(field, ReflectionUtils.getField(field, null));
    }
  }

  /** Gives each remembered field its value back. */
  public void restore() {
    values.forEach((field, value) -> ReflectionUtils.setField(field, null, value));
  }

  private static List<Field> variablesOf(Class<?> type) {
    List<Field> found = new ArrayList<>();
    try {
      List<Class<?>> owners = new ArrayList<>(Arrays.asList(type.getDeclaredClasses()));
      owners.add(type);
      owners.forEach(
          owner -> ReflectionUtils.doWithFields(owner, found::add, StaticFields::isVariable));
    } catch (LinkageError | IllegalStateException needsAnAbsentLibrary) {
      // Spring cannot bind such a class either.
      return found;
    }
    return found;
  }

  private static boolean isVariable(Field field) {
    return (field.getModifiers() & (Modifier.STATIC | Modifier.FINAL)) == Modifier.STATIC
        && !field.isSynthetic()
        // The JDK's own classes are closed to reflection.
        && !field.getDeclaringClass().getName().matches("(javax?|jdk|sun)[.].*");
  }
}
