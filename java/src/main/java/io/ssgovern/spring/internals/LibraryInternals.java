package io.ssgovern.spring.internals;

import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * The private members of other libraries that the starter needs, by purpose.
 *
 * <p>No other class opens such a member. Each hook calls {@link #check} when it is created, so a
 * library that has changed is reported at the start.
 */
public enum LibraryInternals {
  /** Spring's executors have a setter for their decorator, but no getter. */
  TASK_DECORATORS(
      "the tasks of Spring's executors lose their lane, unless their decorator calls Lanes.carry",
      "org.springframework.",
      "scheduling.concurrent.ThreadPoolTaskExecutor taskDecorator",
      "scheduling.concurrent.ConcurrentTaskExecutor adaptedExecutor",
      "core.task.SimpleAsyncTaskExecutor taskDecorator",
      "core.task.support.TaskExecutorAdapter taskDecorator"),

  /** Spring hides the real request from interceptors. */
  REQUEST_FACTORIES(
      "the timeouts of call rules do not apply to some clients, which each rule's status names",
      "org.springframework.http.client.",
      "InterceptingClientHttpRequest requestFactory",
      "AbstractClientHttpRequestFactoryWrapper requestFactory",
      "BufferingClientHttpRequestWrapper request",
      "SimpleClientHttpRequest connection",
      "HttpComponentsClientHttpRequest httpRequest",
      "JettyClientHttpRequest request",
      "OkHttp3ClientHttpRequest client"),

  /** A client that is already built accepts no registry. */
  CLIENT_OBSERVATIONS(
      "calls to fixed addresses are counted only if their client has an ObservationRegistry",
      "org.springframework.web.",
      "client.RestTemplate observationRegistry",
      "client.DefaultRestClient observationRegistry",
      "reactive.function.client.DefaultWebClient observationRegistry"),

  /** Spring 5 does not tell whether a request factory streams its uploads. */
  UPLOAD_BUFFERS(
      "a RestTemplate that streams its uploads buffers them",
      "org.springframework.http.client.",
      "SimpleClientHttpRequestFactory bufferRequestBody"),

  /** Apache's client does not tell whether it retries. */
  APACHE_RETRIES(
      "no warning appears if Apache HttpClient retries below a call rule",
      "org.apache.hc.client5.http.impl.classic.",
      "InternalHttpClient execChain",
      "ExecChainElement handler next"),

  /** Not every version has getters for the interceptors. */
  KAFKA_INTERCEPTORS(
      "Kafka's listeners lose their lane",
      "org.springframework.kafka.",
      "config.AbstractKafkaListenerContainerFactory recordInterceptor batchInterceptor",
      "listener.AbstractMessageListenerContainer recordInterceptor batchInterceptor"),

  /** Not every version has getters for the advice and the post-processors. */
  RABBIT_ADVICE(
      "RabbitMQ's messages lose their lane",
      "org.springframework.amqp.rabbit.",
      "core.RabbitTemplate beforePublishPostProcessors",
      "config.AbstractRabbitListenerContainerFactory adviceChain beforeSendReplyPostProcessors",
      "listener.AbstractMessageListenerContainer adviceChain delegate messageListener"
          + " initializeProxy",
      "listener.adapter.AbstractAdaptableMessageListener beforeSendReplyPostProcessors"),

  /** Sentinel does not tell which data source a type of rule has. */
  SENTINEL_SOURCES(
      "no warning appears if both Sentinel and the starter apply a rule",
      "com.alibaba.csp.sentinel.",
      "slots.block.flow.FlowRuleManager currentProperty",
      "slots.block.degrade.DegradeRuleManager currentProperty",
      "property.DynamicSentinelProperty value"),

  /** Log4j does not tell how these appenders change and filter what they pass on. */
  LOG4J_APPENDERS(
      "log lines that pass a Rewrite or Async appender are sent without their text",
      "org.apache.logging.log4j.core.appender.",
      "AsyncAppender appenderRefs",
      "rewrite.RewriteAppender appenderRefs rewritePolicy"),

  /** Spring Boot reads this field from the bean, which is a proxy, and not through a getter. */
  HIKARI_POOL(
      "Spring Boot's meters jdbc.connections may have no value",
      "com.zaxxer.hikari.",
      "HikariDataSource pool"),

  /** Dubbo has no method that returns its shutdown hook. */
  DUBBO_SHUTDOWN_HOOK(
      "Dubbo may stop before its running requests have ended",
      "org.apache.dubbo.config.deploy.",
      "DefaultApplicationDeployer dubboShutdownHook");

  /** Every call looks for the same few fields, and a search by reflection is slow. */
  private static final Map<Class<?>, Map<String, Optional<Field>>> FIELDS =
      new ConcurrentHashMap<>();

  private final String loss;
  private final String root;

  /** Each has a class below the root package, and then the names of its members. */
  private final String[] members;

  LibraryInternals(String loss, String root, String... members) {
    this.loss = loss;
    this.root = root;
    this.members = members;
  }

  /** Logs what the application loses if a library lacks a member. Returns whether none does. */
  public boolean check() {
    List<String> missing = missingIn(root, members);
    if (!missing.isEmpty()) {
      LogFactory.getLog(LibraryInternals.class)
          .warn(
              "a library no longer has "
                  + missing
                  + ", so "
                  + loss
                  + ": upgrade ss-govern's starter");
    }
    return missing.isEmpty();
  }

  static List<String> missingIn(String root, String... members) {
    List<String> missing = new ArrayList<>();
    for (String member : members) {
      String[] words = member.split(" ");
      try {
        Class<?> type = ClassUtils.forName(root + words[0], null);
        Stream.of(words)
            .skip(1)
            .filter(name -> fieldOf(type, name) == null && methodOf(type, name) == null)
            .forEach(name -> missing.add(type.getName() + "#" + name));
      } catch (ClassNotFoundException | LinkageError withoutItsLibrary) {
        LogFactory.getLog(LibraryInternals.class).debug("not checking " + root + words[0]);
      }
    }
    return missing;
  }

  /** Returns a field's value, or null if there is no such field. A class stands for its statics. */
  public Object read(Object target, String name) {
    Field field = fieldOf(target instanceof Class ? (Class<?>) target : target.getClass(), name);
    return field == null ? null : ReflectionUtils.getField(field, target);
  }

  /** Returns the value of the first field of a type, as for what a lambda has captured; or null. */
  public Object read(Object target, Class<?> type) {
    Field field = ReflectionUtils.findField(target.getClass(), null, type);
    return field == null ? null : read(target, field.getName());
  }

  /** Sets a field. Throws IllegalStateException if there is no such field. */
  public void write(Object target, String name, Object value) {
    ReflectionUtils.setField(required(fieldOf(target.getClass(), name), name), target, value);
  }

  /** Calls a method that has no overloads. Throws IllegalStateException if there is none. */
  public Object call(Object target, String name, Object... arguments) {
    Method method = required(methodOf(target.getClass(), name), name);
    ReflectionUtils.makeAccessible(method);
    return ReflectionUtils.invokeMethod(method, target, arguments);
  }

  private <T> T required(T member, String name) {
    if (member == null) {
      throw new IllegalStateException("a library no longer has " + name + ", so " + loss);
    }
    return member;
  }

  private static Method methodOf(Class<?> type, String name) {
    return ReflectionUtils.findMethod(type, name, (Class<?>[]) null);
  }

  private static Field fieldOf(Class<?> type, String name) {
    Map<String, Optional<Field>> known =
        FIELDS.computeIfAbsent(type, any -> new ConcurrentHashMap<>());
    Optional<Field> found = known.get(name);
    if (found == null) {
      found = Optional.ofNullable(open(type, name));
      known.put(name, found);
    }
    return found.orElse(null);
  }

  /** Looks in the base classes first, because an application's subclass may reuse a name. */
  private static Field open(Class<?> type, String name) {
    // The JDK's own classes are closed to reflection.
    if (type == null || type.getName().matches("(java|jdk|sun)[.].*")) {
      return null;
    }
    Field inherited = open(type.getSuperclass(), name);
    for (Field field : inherited == null ? type.getDeclaredFields() : new Field[0]) {
      if (field.getName().equals(name)) {
        ReflectionUtils.makeAccessible(field);
        return field;
      }
    }
    return inherited;
  }
}
