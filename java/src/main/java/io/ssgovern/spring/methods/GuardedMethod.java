package io.ssgovern.spring.methods;

import io.ssgovern.spring.CallRefusedException;
import io.ssgovern.spring.Guarded;
import io.ssgovern.spring.calls.GuardedCall;
import io.ssgovern.spring.rules.Facts;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import org.reactivestreams.Publisher;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.util.ObjectUtils;
import org.springframework.util.ReflectionUtils;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** One method with a checked {@link Guarded}. Mirrors the SDK's {@code hooks/blocks.py}. */
final class GuardedMethod {
  /** How a method delivers its result. */
  enum Shape {
    PLAIN,
    FUTURE,
    MONO,
    FLUX
  }

  final String name;
  final Facts.Message message;
  final Shape shape;

  /** The position of each argument, by its position as a text and, if known, by its name. */
  final Map<String, Integer> positions = new HashMap<>();

  private final Method method;
  private final Class<?>[] failures;

  /** Null if the annotation names none. */
  private final Method fallback;

  /** Throws IllegalStateException if the annotation cannot take effect. */
  GuardedMethod(Method method, Guarded guarded) {
    this.method = method;
    name = guarded.value();
    failures = guarded.failures();
    String operation = guarded.operation().isEmpty() ? method.getName() : guarded.operation();
    message = Facts.Message.NONE.ofRpc(operation);
    int hidden = method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL);
    if (hidden != 0) {
      throw mistake("Spring cannot intercept a " + Modifier.toString(hidden) + " method");
    } else if (!name.matches("[^\\s\\p{Cntrl}*?]{1,512}") || name.matches(".*(@@|\\$\\{).*")) {
      throw mistake("\"" + name + "\" cannot be the service of a rule; use a name such as mysql");
    }
    String[] names = new DefaultParameterNameDiscoverer().getParameterNames(method);
    for (int index = 0; index < method.getParameterCount(); index++) {
      positions.put(Integer.toString(index), index);
      if (names != null) {
        positions.put(names[index], index);
      }
    }
    shape = shapeOf(method.getReturnType());
    fallback = guarded.fallback().isEmpty() ? null : findFallback(guarded.fallback());
  }

  /** Returns one call as rules see it. Its arguments are read only for a limit with a key. */
  Facts.Message messageFor(Object[] arguments) {
    return message.withArguments(
        () -> {
          Map<String, Object> values = new HashMap<>();
          positions.forEach((key, index) -> values.put(key, arguments[index]));
          return values;
        });
  }

  /** Returns the type of the result, or of each of its elements. */
  Type valueType() {
    ResolvableType type = ResolvableType.forMethodReturnType(method);
    Type value = (shape == Shape.PLAIN ? type : type.getGeneric(0)).getType();
    return type.hasGenerics() || shape == Shape.PLAIN ? value : Object.class;
  }

  /** Returns the result of the annotation's fallback, or throws the refusal if there is none. */
  Object fallBack(Object bean, Object[] arguments, CallRefusedException refusal) throws Throwable {
    if (fallback == null) {
      throw refusal;
    }
    Object[] all = Arrays.copyOf(arguments, fallback.getParameterCount(), Object[].class);
    Arrays.fill(all, arguments.length, all.length, refusal);
    return AopUtils.invokeJoinpointUsingReflection(bean, fallback, all);
  }

  /** Ends a call that has thrown. */
  void end(GuardedCall call, Throwable error) {
    if (error instanceof Error
        || error instanceof InterruptedException
        || error instanceof CancellationException) {
      call.end();
    } else if (Arrays.stream(failures).noneMatch(failure -> failure.isInstance(error))) {
      call.end(400, null);
    } else {
      // Drivers have classes of their own, such as RedisCommandTimeoutException.
      StringBuilder names = new StringBuilder();
      for (Class<?> type = error.getClass(); type != null; type = type.getSuperclass()) {
        names.append(type.getSimpleName()).append(' ');
      }
      String kind = names.indexOf("Connect") >= 0 ? "connect" : null;
      call.end(500, names.indexOf("Timeout") >= 0 ? "timeout" : kind);
    }
  }

  @Override
  public String toString() {
    return "@Guarded on " + method.getDeclaringClass().getName() + "." + method.getName();
  }

  private Shape shapeOf(Class<?> type) {
    if (type == CompletableFuture.class || type == CompletionStage.class) {
      return Shape.FUTURE;
    } else if (type == Mono.class) {
      return Shape.MONO;
    } else if (type == Flux.class || type == Publisher.class) {
      return Shape.FLUX;
    } else if (Future.class.isAssignableFrom(type)
        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null
        || KotlinDetector.isSuspendingFunction(method)) {
      // The work would lie ahead, where no limit holds it and no breaker sees it fail.
      throw mistake("its work ends after it returns; return a CompletableFuture, Mono or Flux");
    }
    return Shape.PLAIN;
  }

  private Method findFallback(String called) {
    Class<?> owner = method.getDeclaringClass();
    Class<?>[] own = method.getParameterTypes();
    Class<?>[] longer = ObjectUtils.addObjectToArray(own, CallRefusedException.class);
    Method found = ReflectionUtils.findMethod(owner, called, longer);
    found = found == null ? ReflectionUtils.findMethod(owner, called, own) : found;
    ResolvableType wanted = ResolvableType.forMethodReturnType(method);
    if (method.equals(found)) {
      throw mistake("a method cannot be its own fallback");
    } else if (found == null
        || !method.getReturnType().isAssignableFrom(found.getReturnType())
        || !wanted.hasUnresolvableGenerics()
            && !wanted.isAssignableFrom(ResolvableType.forMethodReturnType(found, owner))) {
      String types = Arrays.stream(own).map(Class::getSimpleName).collect(Collectors.joining(", "));
      throw mistake(
          String.format(
              "its class needs the fallback `%s %s(%s)`, which may have a CallRefusedException as"
                  + " a further parameter",
              wanted, called, types));
    }
    return found;
  }

  private IllegalStateException mistake(String cause) {
    return new IllegalStateException(this + " cannot take effect: " + cause);
  }
}
