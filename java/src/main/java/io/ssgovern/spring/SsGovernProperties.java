package io.ssgovern.spring;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/** The settings under {@code ssgovern}. */
@ConfigurationProperties("ssgovern")
public final class SsGovernProperties {
  /** Who answers an HTTP request that a rule without an answer has refused. */
  public enum Refusals {
    /** The starter, with a status and no body. */
    ANSWER,
    /** The application's exception handlers, which receive a CallRefusedException. */
    THROW
  }

  /** Whether the starter is on. */
  private final boolean enabled;

  /** The HTTP ports of some nodes, each as host:port or as a URL. */
  private final List<String> server;

  /** The token, where access is controlled. Defaults to SS_GOVERN_TOKEN. */
  private final String token;

  /** The SSL bundle for nodes with TLS. */
  private final String sslBundle;

  /** The namespace of this service and of those that it calls. */
  private final String namespace;

  /** The group of this service and of those that it calls. */
  private final String group;

  /** The name of this service. Defaults to spring.application.name. */
  private final String service;

  /** Whether to register this process. */
  private final boolean register;

  /** The address for callers. Defaults to the one from which nodes are reached. */
  private final String host;

  /** The port for callers. Defaults to that of the web server. */
  private final Integer port;

  /** The version that routes select on. Defaults to spring.application.version. */
  private final String version;

  /** The zone of this process. */
  private final String zone;

  /** The share of calls, relative to the other instances. */
  private final double weight;

  /** Labels, such as lane. */
  private final Map<String, String> metadata;

  /** How long the instance outlives a process that has died with its node, or that must poll. */
  private final Duration ttl;

  /**
   * How long the process may be silent, as in a garbage collection, before its instance leaves.
   * Defaults to 5 s, or to two thirds of a ttl that is over 15 s.
   */
  private final Duration heartbeatTimeout;

  /** How long a shutdown waits for callers to confirm. */
  private final Duration drainTimeout;

  /**
   * How long the process keeps serving after that. If it is not set, callers at the ports of other
   * registries lengthen it to 40 s, or 70 s for Eureka.
   */
  private final Duration drainPause;

  /**
   * Whether a request that no governed caller has sent may name its lane and caller. If it is not
   * set, it may unless it reaches a gateway, or comes from a proxy or a public address.
   */
  private final Boolean trustLane;

  /** A PEM file with the nodes' certificate authority, instead of an SSL bundle. */
  private final String tlsCa;

  /** Where instances and rules are kept for a start without nodes. Empty for nowhere. */
  private final String cacheDir;

  /** Whether to adopt Nacos's and Eureka's settings, and to connect Sentinel to the nodes. */
  private final boolean autoSetup;

  /** The nodes' Nacos port, for Sentinel. Defaults to the configuration client's, or to 8848. */
  private final Integer nacosPort;

  /** The nodes' port for Sentinel's heartbeats. */
  private final int sentinelPort;

  /** With throw, the application's exception handlers answer refused requests. */
  private final Refusals refusals;

  /** Called by Spring's Binder. */
  public SsGovernProperties(
      @DefaultValue("true") boolean enabled,
      @DefaultValue("127.0.0.1:7421") List<String> server,
      String token,
      String sslBundle,
      @DefaultValue("default") String namespace,
      @DefaultValue("default") String group,
      String service,
      @DefaultValue("true") boolean register,
      String host,
      Integer port,
      String version,
      @DefaultValue("") String zone,
      @DefaultValue("100") double weight,
      Map<String, String> metadata,
      @DefaultValue("15s") Duration ttl,
      Duration heartbeatTimeout,
      @DefaultValue("15s") Duration drainTimeout,
      @DefaultValue("1s") Duration drainPause,
      Boolean trustLane,
      String tlsCa,
      String cacheDir,
      @DefaultValue("true") boolean autoSetup,
      Integer nacosPort,
      @DefaultValue("8858") int sentinelPort,
      @DefaultValue("answer") Refusals refusals) {
    this.enabled = enabled;
    this.server = server;
    this.token = token;
    this.sslBundle = sslBundle;
    this.namespace = namespace;
    this.group = group;
    this.service = service;
    this.register = register;
    this.host = host;
    this.port = port;
    this.version = version;
    this.zone = zone;
    this.weight = weight;
    // Boot 2.7.0 rejects an empty @DefaultValue on a map.
    this.metadata = metadata == null ? Collections.emptyMap() : metadata;
    if (heartbeatTimeout == null) {
      this.ttl = ttl;
      this.heartbeatTimeout =
          Duration.ofMillis(ttl.toMillis() > 15_000 ? 2 * ttl.toMillis() / 3 : 5_000);
    } else if (heartbeatTimeout.toMillis() < 2_000 || heartbeatTimeout.toMinutes() > 30) {
      throw new IllegalArgumentException("ssgovern.heartbeat-timeout must be from 2s to 30m");
    } else {
      // A third of the lease may have passed when the silence begins.
      this.ttl = Duration.ofMillis(Math.max(ttl.toMillis(), 3 * heartbeatTimeout.toMillis() / 2));
      this.heartbeatTimeout = heartbeatTimeout;
    }
    this.drainTimeout = drainTimeout;
    this.drainPause = drainPause;
    this.trustLane = trustLane;
    this.tlsCa = tlsCa;
    this.cacheDir = cacheDir;
    this.autoSetup = autoSetup;
    this.nacosPort = nacosPort;
    this.sentinelPort = sentinelPort;
    this.refusals = refusals;
  }

  public boolean enabled() {
    return enabled;
  }

  public List<String> server() {
    return server;
  }

  public String token() {
    return token;
  }

  public String sslBundle() {
    return sslBundle;
  }

  public String namespace() {
    return namespace;
  }

  public String group() {
    return group;
  }

  public String service() {
    return service;
  }

  public boolean register() {
    return register;
  }

  public String host() {
    return host;
  }

  public Integer port() {
    return port;
  }

  public String version() {
    return version;
  }

  public String zone() {
    return zone;
  }

  public double weight() {
    return weight;
  }

  public Map<String, String> metadata() {
    return metadata;
  }

  public Duration ttl() {
    return ttl;
  }

  public Duration heartbeatTimeout() {
    return heartbeatTimeout;
  }

  public Duration drainTimeout() {
    return drainTimeout;
  }

  public Duration drainPause() {
    return drainPause;
  }

  /** Returns null unless it is set. */
  public Boolean trustLane() {
    return trustLane;
  }

  public Refusals refusals() {
    return refusals;
  }

  public String tlsCa() {
    return tlsCa;
  }

  String cacheDir() {
    return cacheDir;
  }

  public Integer nacosPort() {
    return nacosPort;
  }

  public int sentinelPort() {
    return sentinelPort;
  }

  /** Leaves out the token. */
  @Override
  public String toString() {
    return "SsGovernProperties" + server;
  }
}
