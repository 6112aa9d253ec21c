package io.ssgovern.spring.registry;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.settings.NacosItems;
import io.ssgovern.spring.settings.Settings;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.LogFactory;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.serviceregistry.Registration;
import org.springframework.cloud.commons.util.InetUtils;
import org.springframework.context.ApplicationContext;
import org.springframework.core.env.Environment;

/** This process as callers see it. Changes to its metadata count until it is registered. */
final class OwnInstance implements Registration {
  private static final String INTERFACES = "spring.cloud.inetutils.";

  private final ApplicationContext context;
  private final Environment environment;
  private final SsGovernProperties settings;
  private final Nodes nodes;
  private final String service;
  private final Map<String, String> metadata;
  private String host;

  OwnInstance(
      ApplicationContext context, SsGovernProperties settings, Nodes nodes, String service) {
    this.context = context;
    this.environment = context.getEnvironment();
    this.settings = settings;
    this.nodes = nodes;
    this.service = service;
    this.metadata = new ConcurrentHashMap<>(settings.metadata());
    if (!NacosItems.missingImports(environment).isEmpty()) {
      // `ss-govern doctor` looks for this key.
      metadata.put("ssg-missing-config", "nacos");
    }
  }

  @Override
  public String getServiceId() {
    return service;
  }

  @Override
  public String getInstanceId() {
    return Endpoint.address(getHost(), getPort());
  }

  @Override
  public String getHost() {
    try {
      return findHost();
    } catch (IOException e) {
      throw new UncheckedIOException("cannot find this process's address: set ssgovern.host", e);
    }
  }

  /** Fails while the name of no node resolves. */
  synchronized String findHost() throws IOException {
    if (host == null) {
      String bound = environment.getProperty("server.address", "").replaceAll("^[0.:]*$", "");
      host = Facts.present(settings.host() == null ? bound : settings.host());
    }
    if (host == null) {
      boolean isChosen =
          Settings.isSet(environment, INTERFACES + "preferred-networks")
              || Settings.isSet(environment, INTERFACES + "ignored-interfaces")
              || Settings.isSet(environment, INTERFACES + "use-only-site-local-interfaces");
      InetUtils interfaces = context.getBeanProvider(InetUtils.class).getIfUnique();
      host =
          isChosen && interfaces != null
              ? interfaces.findFirstNonLoopbackAddress().getHostAddress()
              : nodes.ownAddress();
      if (InetAddress.getByName(host).isLoopbackAddress()) {
        LogFactory.getLog(OwnInstance.class)
            .warn("only this machine can call " + host + ": for others, set ssgovern.host");
      }
    }
    return host;
  }

  /** Returns the configured port until the web server has started. */
  @Override
  public int getPort() {
    return servedPort() > 0
        ? servedPort()
        : environment.getProperty("server.port", int.class, 8080);
  }

  /** Returns 0 while no embedded web server runs and no port is set. */
  int servedPort() {
    Integer given = settings.port();
    return given == null ? environment.getProperty("local.server.port", int.class, 0) : given;
  }

  @Override
  public boolean isSecure() {
    return "true".equals(metadata.get("secure"));
  }

  @Override
  public URI getUri() {
    String name = Endpoint.bracketed(getHost());
    return new DefaultServiceInstance(null, service, name, getPort(), isSecure()).getUri();
  }

  @Override
  public Map<String, String> getMetadata() {
    return metadata;
  }

  /** Adds where Actuator is, under the keys that Spring Boot Admin and Prometheus's jobs read. */
  void describeManagement() {
    String port = environment.getProperty("local.management.port");
    if (port != null && !port.equals(environment.getProperty("local.server.port"))) {
      metadata.putIfAbsent("management.port", port);
      describe("management.address", "management.server.address");
    }
    describe("management.endpoints.web.base-path", "management.endpoints.web.base-path");
    String base = environment.getProperty("management.endpoints.web.base-path", "/actuator");
    String prefix =
        metadata.containsKey("management.port")
            ? environment.getProperty("management.server.base-path", "")
            : environment.getProperty(
                "server.servlet.context-path",
                environment.getProperty("spring.webflux.base-path", ""));
    String path = prefix.replaceAll("/$", "") + base;
    if (!"/actuator".equals(path)) {
      metadata.putIfAbsent("management.context-path", path);
    }
  }

  private void describe(String key, String property) {
    String value = environment.getProperty(property, "");
    // Callers cannot connect to the wildcard address.
    if (!value.matches("[0.:]*")) {
      metadata.putIfAbsent(key, value);
    }
  }
}
