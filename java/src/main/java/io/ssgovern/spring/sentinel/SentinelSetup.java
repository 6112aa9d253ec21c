package io.ssgovern.spring.sentinel;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.nodes.Servers;
import io.ssgovern.spring.nodes.Token;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.Libraries;
import io.ssgovern.spring.settings.Settings;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.io.support.PropertiesLoaderUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Derives Sentinel's data sources and dashboard from the starter's settings.
 *
 * <p>The token goes only to the hosts of the nodes, and only with verified TLS if the starter uses
 * TLS. It is in none of the derived settings.
 */
public final class SentinelSetup {
  private static final String PREFIX = "spring.cloud.sentinel.";
  private static final String LIBRARY = "com.alibaba.csp.sentinel.";
  private static final String BREAKERS = "com.alibaba.cloud.circuitbreaker.sentinel.";
  private static final String BREAKERS_ON = "spring.cloud.circuitbreaker.sentinel.enabled";
  private static final String RESILIENCE4J =
      "org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JCircuitBreakerFactory";
  private static final String GROUP = "SENTINEL_GROUP";
  private static final String DASHBOARD = "csp.sentinel.dashboard.server";
  private static final String PROJECT = "project.name";
  private static final String NACOS_TLS = SentinelLogin.TLS + "enable";
  private static final String HEALTH = "management.health.sentinel.enabled";

  /** Each type of rule, with the class and method that return the rules in force. */
  private static final String[][] TYPES = {
    {"flow", "slots.block.flow.FlowRuleManager", "getRules"},
    {"degrade", "slots.block.degrade.DegradeRuleManager", "getRules"},
    {"system", "slots.system.SystemRuleManager", "getRules"},
    {"param-flow", "slots.block.flow.param.ParamFlowRuleManager", "getRules"},
    {"gw-flow", "adapter.gateway.common.rule.GatewayRuleManager", "getRules"},
    {"gw-api-group", "adapter.gateway.common.api.GatewayApiDefinitionManager", "getApiDefinitions"}
  };

  final Map<String, Object> derived = new LinkedHashMap<>();
  final List<String> warnings = new ArrayList<>();
  final SentinelLogin login = new SentinelLogin();

  /** The row of TYPES for each item that a derived data source reads. */
  private final Map<String, String[]> items = new LinkedHashMap<>();

  private final Environment environment;
  private final SsGovernProperties settings;
  private final List<URI> servers;
  private final String service;
  private final boolean hasTls;

  /** Derives the settings, without changing the environment yet. */
  public SentinelSetup(Environment environment, Predicate<String> hasClass) {
    this.environment = environment;
    settings = Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
    servers = new Servers(settings, environment).urls;
    hasTls = servers.stream().anyMatch(server -> "https".equalsIgnoreCase(server.getScheme()));
    service = settings.service() == null ? text("spring.application.name") : settings.service();
    if (hasClass.test("com.alibaba.cloud.sentinel.SentinelProperties")
        && Binder.get(environment).bind(PREFIX + "enabled", Boolean.class).orElse(true)
        && !service.isEmpty()) {
      deriveDashboard();
      deriveSources(hasClass);
    }
    if (hasClass.test(BREAKERS + "SentinelCircuitBreakerFactory") && hasClass.test(RESILIENCE4J)) {
      keepResilience4j();
    }
    if (!items.isEmpty()) {
      deriveLogin();
    }
    if (!derived.isEmpty()) {
      deriveHealth();
    }
  }

  /** Adds the derived settings, and the beans that log in and check them. */
  public void addTo(ConfigurableApplicationContext context) {
    String name = "ssGovernSentinelSetup";
    context.getEnvironment().getPropertySources().addLast(new MapPropertySource(name, derived));
    if (derived.containsKey(PROJECT)) {
      // Sentinel reads these once, and a bean may use it before Spring Cloud Alibaba sets them.
      System.setProperty(DASHBOARD, (String) derived.get(PREFIX + "transport.dashboard"));
      System.getProperties().putIfAbsent(PROJECT, environment.getProperty(PROJECT, service));
    }
    context.getBeanFactory().addBeanPostProcessor(login);
    SmartInitializingSingleton check =
        () -> {
          checkRulesInCode();
          context.getBeanProvider(Nodes.class).ifAvailable(this::checkRights);
          warnings.forEach(LogFactory.getLog(SentinelSetup.class)::warn);
        };
    if (Boolean.getBoolean("spring.aot.processing")) {
      // Spring cannot generate code for a supplier, and the built application runs this again.
      return;
    }
    // Defined before Sentinel's beans, so it runs before they start the data sources.
    ((BeanDefinitionRegistry) context.getBeanFactory())
        .registerBeanDefinition(
            name, new RootBeanDefinition(SmartInitializingSingleton.class, () -> check));
  }

  /** Sentinel's starter brings a factory of Spring Cloud's circuit breakers, which comes first. */
  private void keepResilience4j() {
    if (!Settings.isSet(environment, BREAKERS_ON)) {
      derived.put(BREAKERS_ON, "false");
    }
  }

  private void deriveDashboard() {
    try {
      if (Settings.isSet(environment, PREFIX + "transport.dashboard")
          || environment.containsProperty(DASHBOARD)
          || environment.containsProperty("csp.sentinel.config.file")
          || PropertiesLoaderUtils.loadAllProperties("sentinel.properties")
              .containsKey(DASHBOARD)) {
        return;
      }
    } catch (IOException e) {
      throw new UncheckedIOException("cannot read sentinel.properties", e);
    }
    derived.put(
        PREFIX + "transport.dashboard",
        addresses(hasTls ? "https://" : "", settings.sentinelPort()));
    derived.put(PROJECT, service);
  }

  private void deriveSources(Predicate<String> hasClass) {
    boolean isGateway = hasClass.test(Libraries.REACTIVE_GATEWAY);
    boolean hasAdapter =
        hasClass.test("com.alibaba.cloud.sentinel.gateway.SentinelGatewayAutoConfiguration");
    if (!hasClass.test(LIBRARY + "datasource.nacos.NacosDataSource")) {
      return;
    } else if (hasTls && !environment.getProperty(NACOS_TLS, Boolean.class, false)) {
      warnings.add("Sentinel gets no rules from nodes with TLS: pass -D" + NACOS_TLS + "=true");
      return;
    }
    List<String> explicit =
        Settings.namesUnder(environment, PREFIX + "datasource").stream()
            .filter(name -> name.matches(".*[.]rule[-.]?type"))
            .map(name -> text(name).toLowerCase(Locale.ROOT).replaceAll("[-_]", ""))
            .collect(Collectors.toList());
    for (String[] type : TYPES) {
      boolean isOfGateway = type[0].startsWith("gw-");
      if (!explicit.contains(type[0].replace("-", ""))
          && hasClass.test(LIBRARY + type[1])
          && (!isOfGateway || isGateway && hasAdapter)) {
        String item = service + "-" + type[0] + (isOfGateway ? "" : "-rules");
        items.put(item, type);
        deriveSource(type[0], item);
      }
    }
  }

  private void deriveSource(String type, String item) {
    String source = PREFIX + "datasource.ssgovern-" + type + ".nacos.";
    derived.put(source + "server-addr", nacosAddresses());
    derived.put(source + "namespace", settings.namespace());
    derived.put(source + "group-id", GROUP);
    derived.put(source + "data-id", item);
    derived.put(source + "rule-type", type);
    login.addSource("ssgovern-" + type);
  }

  private void deriveLogin() {
    String token = Token.of(settings, environment).current();
    if (environment.getProperty(NACOS_TLS, Boolean.class, false)) {
      if (!login.verify(settings, environment)) {
        warnings.add(
            "Sentinel cannot verify the nodes, so it gets no token, and no rules that need one:"
                + " pass -D"
                + SentinelLogin.CA
                + "=file:ca.pem");
        return;
      } else if (environment.getProperty(SentinelLogin.TLS + "trustAll", Boolean.class, true)) {
        warnings.add(
            "Nacos clients other than Sentinel's may accept any certificate: pass -D"
                + SentinelLogin.TLS
                + "trustAll=false and -D"
                + SentinelLogin.CA
                + "=file:ca.pem");
      }
    }
    if (!token.isEmpty()) {
      // Nacos's client sends a password without TLS, but an access key with it.
      login.client.setProperty(hasTls ? "accessKey" : "password", token);
      login.client.setProperty(hasTls ? "secretKey" : "username", service);
    }
  }

  /** Sentinel's health indicator calls the dashboard and every data source in each check. */
  private void deriveHealth() {
    // Boot refuses to start if a health group names an indicator that is off.
    if (Settings.namesUnder(environment, "management.endpoint.health.group").stream()
        .noneMatch(name -> text(name).matches(".*\\bsentinel\\b.*"))) {
      derived.put(HEALTH, "false");
    }
  }

  /** Prefers the addresses of Nacos's configuration client, if all of them are on the nodes. */
  private String nacosAddresses() {
    if (settings.nacosPort() != null) {
      return addresses("", settings.nacosPort());
    }
    String own = text("spring.cloud.nacos.config.server-addr");
    String known = own.isEmpty() ? text("spring.cloud.nacos.server-addr") : own;
    List<String> hosts = servers.stream().map(URI::getHost).collect(Collectors.toList());
    boolean isOfNodes =
        Stream.of(known.split(","))
            .allMatch(address -> hosts.contains(address.trim().replaceAll(":\\d+$", "")));
    return isOfNodes ? known : addresses("", 8848);
  }

  private String addresses(String scheme, int port) {
    List<String> all = new ArrayList<>();
    servers.forEach(server -> all.add(scheme + server.getHost() + ":" + port));
    // Sentinel sends all heartbeats to the first address.
    Collections.shuffle(all);
    return String.join(",", all);
  }

  private void checkRulesInCode() {
    for (String[] type : items.values()) {
      Class<?> manager = ClassUtils.resolveClassName(LIBRARY + type[1], null);
      Object rules = ReflectionUtils.invokeMethod(ClassUtils.getMethod(manager, type[2]), null);
      if (!((Collection<?>) rules).isEmpty()) {
        warnings.add(
            "ss-govern's rules replace these, which the code has loaded; publish them: " + rules);
      }
    }
  }

  /** A data source that is refused starts normally, and enforces nothing. */
  void checkRights(Nodes nodes) {
    for (String item : items.keySet()) {
      try {
        nodes.send(
            "GET", "config/" + GROUP + "/" + Facts.quote(item, ""), null, null, Duration.ZERO);
      } catch (Nodes.RejectedException e) {
        // The HTTP API has only stored items, so 404 shows that the right is there.
        if (e.status != 404) {
          warnings.add(
              String.format(
                  "Sentinel gets no rules from %s: %s. Its token needs the grant"
                      + " '%s %s/%s-* config-read'",
                  item, e.getMessage(), settings.namespace(), GROUP, service));
          return;
        }
      } catch (IOException e) {
        warnings.add("cannot check Sentinel's right to read its rules: " + e.getMessage());
        return;
      }
    }
  }

  private String text(String property) {
    return Settings.text(environment, property);
  }
}
