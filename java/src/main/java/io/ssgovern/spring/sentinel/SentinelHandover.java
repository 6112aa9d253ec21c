package io.ssgovern.spring.sentinel;

import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Takes each limit and breaker out of Sentinel once the starter applies it in this process.
 *
 * <p>The nodes keep translating every rule, because other instances of the application may not be
 * upgraded yet. Each translation names its rule, so this filters what the data sources read. A rule
 * for a name that no client of the starter calls stays in Sentinel, where code may guard that name.
 *
 * <p>Invariants: a rule leaves Sentinel only after the starter has begun to apply it. It does not
 * return at once, because it may be deleted, and the data source may learn of that later.
 */
final class SentinelHandover
    implements BeanPostProcessor, ApplicationListener<ApplicationReadyEvent> {
  /** The member that {@code capabilities/rules/java/} adds to each translation. */
  private static final String MARK = "ssgRule";

  private static final Log LOG = LogFactory.getLog(SentinelHandover.class);

  /** A data source converts a text and stores the rules in two steps, which may undo a change. */
  private static final double RECHECK_S = 0.5;

  /**
   * How long a rule that the starter has dropped stays out, unless the data source changes. This
   * must end, because an edit may have given its id to a rule that only Sentinel can apply.
   */
  private static final double HOLD_S = 20;

  private static final String[] MANAGERS = {
    "com.alibaba.csp.sentinel.slots.block.flow.FlowRuleManager",
    "com.alibaba.csp.sentinel.slots.block.degrade.DegradeRuleManager"
  };

  private final BeanFactory beans;
  private final Map<String, FilteringConverter> filters = new ConcurrentHashMap<>();

  SentinelHandover(BeanFactory beans) {
    LibraryInternals.SENTINEL_SOURCES.check();
    this.beans = beans;
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof FactoryBean && name.endsWith("-sentinel-nacos-datasource")) {
      BeanWrapper factory = new BeanWrapperImpl(bean);
      Class<?>[] types = {factory.getPropertyType("converter")};
      FilteringConverter filter =
          new FilteringConverter(
              name, factory.getPropertyValue("converter"), beans.getBean(Follower.class));
      filters.put(name, filter);
      factory.setPropertyValue(
          "converter", Proxy.newProxyInstance(types[0].getClassLoader(), types, filter));
      filter.follower.listen(target -> filter.follower.later(0, filter::reload));
    }
    return bean;
  }

  /** Spring also passes the data source that a factory creates, under the factory's name. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    FilteringConverter filter = filters.get(name);
    if (filter != null && !(bean instanceof FactoryBean)) {
      filter.property = call(bean, "getProperty");
      filter.store();
    }
    return bean;
  }

  /** Sentinel has one data source for each type, and the application's code may have set it. */
  @Override
  public void onApplicationEvent(ApplicationReadyEvent event) {
    for (String manager : MANAGERS) {
      LibraryInternals internals = LibraryInternals.SENTINEL_SOURCES;
      Object property =
          filters.isEmpty() || !ClassUtils.isPresent(manager, null)
              ? null
              : internals.read(ClassUtils.resolveClassName(manager, null), "currentProperty");
      boolean hasRules = property != null && internals.read(property, "value") != null;
      if (hasRules && filters.values().stream().noneMatch(filter -> filter.property == property)) {
        LOG.warn(
            ClassUtils.getShortName(manager)
                + " has a data source that the starter cannot filter. If it reads ss-govern's"
                + " rules, they apply twice: remove it, or define it under"
                + " spring.cloud.sentinel.datasource");
      }
    }
  }

  /** Returns a list of Sentinel's rules without the translations of some of ours. */
  static String without(String text, Set<String> ids) {
    if (text == null || !text.contains(MARK)) {
      return text;
    }
    List<Json> kept = Json.parse(text).list(json -> json);
    return kept.removeIf(rule -> ids.contains(rule.text(MARK))) ? Json.write(kept) : text;
  }

  /** Stands in for the converter of one data source. */
  private static final class FilteringConverter implements InvocationHandler {
    final Follower follower;

    /** Holds the rules of the data source. Null while that is starting. */
    volatile Object property;

    private final String source;
    private final Object converter;

    /** The rules that the starter applies, and those that it has dropped but still holds back. */
    private final Set<String> taken = new HashSet<>();

    private String received;
    private String passed;

    FilteringConverter(String source, Object converter, Follower follower) {
      this.source = source;
      this.converter = converter;
      this.follower = follower;
    }

    @Override
    public Object invoke(Object proxy, Method method, Object[] arguments) {
      if (!"convert".equals(method.getName())) {
        return ReflectionUtils.invokeMethod(method, converter, arguments);
      }
      follower.later(RECHECK_S, this::store);
      synchronized (this) {
        if (!Objects.equals(received, arguments[0])) {
          taken.clear();
        }
        received = (String) arguments[0];
        passed = filter();
        return ReflectionUtils.invokeMethod(method, converter, passed);
      }
    }

    private String filter() {
      taken.addAll(follower.enforcedRules());
      return without(received, taken);
    }

    synchronized void reload() {
      if (!Objects.equals(passed, filter())) {
        store();
      }
      if (!follower.enforcedRules().containsAll(taken)) {
        String text = received;
        follower.later(HOLD_S, () -> release(text));
      }
    }

    private synchronized void release(String text) {
      if (Objects.equals(text, received)) {
        taken.clear();
        reload();
      }
    }

    /** Sentinel ignores rules that equal its present ones, so their counts stay. */
    synchronized void store() {
      if (property == null || received == null || !received.contains(MARK)) {
        return;
      }
      try {
        passed = filter();
        call(property, "updateValue", call(converter, "convert", passed));
      } catch (RuntimeException e) {
        LOG.error(
            "cannot take the starter's rules out of " + source + ", so both may apply them", e);
      }
    }
  }

  private static Object call(Object target, String name, Object... arguments) {
    Class<?>[] types = Stream.of(arguments).map(argument -> Object.class).toArray(Class<?>[]::new);
    // Through its interface, because the class of a converter may not be public.
    Method method =
        ClassUtils.getInterfaceMethodIfPossible(
            ClassUtils.getMethod(target.getClass(), name, types), target.getClass());
    return ReflectionUtils.invokeMethod(method, target, arguments);
  }
}
