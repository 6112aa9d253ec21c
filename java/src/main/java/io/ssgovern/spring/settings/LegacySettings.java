package io.ssgovern.spring.settings;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.client.serviceregistry.AutoServiceRegistration;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Finds what remains of an application's former registry, and would mislead in silence. */
public final class LegacySettings {
  private static final String NACOS = "spring.cloud.nacos.discovery.";
  private static final String BALANCER = "spring.cloud.loadbalancer.";
  private static final String PREFER_IP = "eureka.instance.prefer-ip-address";
  private static final String NACOS_DEFAULTS =
      "namespace=public|group=DEFAULT_GROUP|zone=DEFAULT|port=-1";
  private static final String[][] SUCCESSORS = {
    {NACOS + "server-addr", "server", " to the nodes' HTTP ports"},
    {NACOS + "namespace", "namespace", ", unless it is public"},
    {NACOS + "group", "group", ", unless it is DEFAULT_GROUP"},
    {NACOS + "service", "service"},
    {NACOS + "cluster-name", "zone"},
    {NACOS + "weight", "weight", " to 100 times its value"},
    {NACOS + "metadata", "metadata"},
    {NACOS + "secure", "metadata.secure"},
    {NACOS + "ip", "host"},
    {NACOS + "port", "port"},
    {NACOS + "register-enabled", "register"},
    {NACOS + "enabled", "enabled"},
    {"eureka.client.service-url", "server"},
    {"eureka.client.register-with-eureka", "register"},
    {"eureka.client.enabled", "enabled"},
    {"eureka.instance.appname", "service"},
    {"eureka.instance.metadata-map", "metadata"},
    {"eureka.instance.secure-port-enabled", "metadata.secure"},
    {"eureka.instance.ip-address", "host"},
    {"eureka.instance.hostname", "host"},
    {"eureka.instance.non-secure-port", "port"},
    {BALANCER + "zone", "zone"}
  };
  private static final String[] IGNORED = {
    "spring.cloud.nacos.discovery",
    "eureka.client",
    "eureka.instance",
    "spring.cloud.config.discovery",
    BALANCER + "nacos",
    BALANCER + "configurations",
    BALANCER + "hint",
    BALANCER + "sticky-session"
  };

  private LegacySettings() {}

  /** Returns a warning for each old starter, and for old settings that have no effect. */
  public static List<String> warnings(ApplicationContext context) {
    List<String> found = new ArrayList<>();
    for (String bean : context.getBeanNamesForType(AutoServiceRegistration.class)) {
      found.add(
          bean
              + " also registers this process, and before it is ready: remove the old discovery"
              + " starter, unless it serves another registry");
    }
    for (String bean : context.getBeanNamesForType(LoadBalancerClientFactory.class, true, false)) {
      Method choice =
          ReflectionUtils.findMethod(
              ClassUtils.getUserClass(context.getType(bean)), "getInstance", String.class);
      if (choice.getDeclaringClass() != LoadBalancerClientFactory.class) {
        found.add(
            choice.getDeclaringClass().getName()
                + " replaces the load balancer, and no rule applies to a call whose instance it"
                + " chooses: remove it, and write routes or lanes instead");
      }
    }
    Environment environment = context.getEnvironment();
    Set<String> ignored = new TreeSet<>();
    for (String prefix : IGNORED) {
      ignored.addAll(Settings.namesUnder(environment, prefix));
    }
    for (String[] pair : SUCCESSORS) {
      if (Settings.isOn(environment, Settings.AUTO_SETUP)
          && !"enabled".equals(pair[1])
          && (isAdoptable(pair) || Settings.isSet(environment, "ssgovern.server"))) {
        ignored.removeAll(Settings.namesUnder(environment, pair[0]));
        ignored.remove(PREFER_IP);
      } else if (Settings.isSet(environment, pair[0])
          && !Settings.isSet(environment, "ssgovern." + pair[1])) {
        String how = pair.length > 2 ? pair[2] : "";
        found.add("ss-govern does not read " + pair[0] + ": set ssgovern." + pair[1] + how);
        ignored.removeAll(Settings.namesUnder(environment, pair[0]));
      }
    }
    if (!ignored.isEmpty()) {
      found.add("ss-govern ignores these settings: " + String.join(", ", ignored));
    }
    if (context.containsBean(Libraries.LOCATOR) && Settings.isSet(environment, "eureka.client")) {
      found.add("the gateway's locator spells paths as services are registered, not in capitals");
    }
    return found;
  }

  /** Returns the starter's settings that are unset, and for which an old setting has a value. */
  public static Map<String, String> adopted(Environment environment) {
    Map<String, String> adopted = new LinkedHashMap<>();
    Binder binder = Binder.get(environment);
    boolean prefersIp = binder.bind(PREFER_IP, Boolean.class).orElse(false);
    String unused = prefersIp ? "eureka.instance.hostname" : "eureka.instance.ip-address";
    boolean hasHostname = Settings.isSet(environment, "eureka.instance.hostname");
    for (String[] pair : SUCCESSORS) {
      String name = "ssgovern." + pair[1];
      if ("metadata".equals(pair[1])) {
        binder
            .bind(pair[0], Bindable.mapOf(String.class, String.class))
            .ifBound(
                map ->
                    map.forEach(
                        (key, value) -> adopted.putIfAbsent(name + "[" + key + "]", value)));
      } else if (isAdoptable(pair)
          && !Settings.isSet(environment, name)
          && !(hasHostname && pair[0].equals(unused))) {
        String value = Settings.text(environment, pair[0]);
        if (!value.isEmpty() && !(pair[1] + "=" + value).matches(NACOS_DEFAULTS)) {
          adopted.putIfAbsent(name, converted(pair[0], value));
        }
      }
    }
    return adopted;
  }

  /** The old address is another port, and the old switch often turns off only the old starter. */
  private static boolean isAdoptable(String[] pair) {
    return !pair[1].matches("server|enabled");
  }

  private static String converted(String old, String value) {
    if (old.endsWith(".weight")) {
      return String.valueOf(100 * Double.parseDouble(value));
    }
    return old.endsWith(".appname") ? value.toLowerCase(Locale.ROOT) : value;
  }
}
