package io.ssgovern.spring;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings under {@code ssgovern}.
 *
 * @param enabled Whether the starter is on.
 * @param server The HTTP ports of some nodes, each as host:port or as a URL.
 * @param token The token, where access is controlled. Defaults to SS_GOVERN_TOKEN.
 * @param sslBundle The SSL bundle for nodes with TLS.
 * @param namespace The namespace of this service and of those that it calls.
 * @param group The group of this service and of those that it calls.
 * @param service The name of this service. Defaults to spring.application.name.
 * @param register Whether to register this process.
 * @param host The address for callers. Defaults to the one from which nodes are reached.
 * @param port The port for callers. Defaults to that of the web server.
 * @param version The version that routes select on. Defaults to spring.application.version.
 * @param zone The zone of this process.
 * @param weight The share of calls, relative to the other instances.
 * @param metadata Labels, such as lane.
 * @param ttl How long the instance outlives a process that has died.
 * @param drainTimeout How long a shutdown waits for callers to confirm.
 * @param drainPause How long the process keeps serving after that.
 * @param trustLane Whether a request may name its own lane. Turn it off at the edge.
 */
@ConfigurationProperties("ssgovern")
public record SsGovernProperties(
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
    @DefaultValue Map<String, String> metadata,
    @DefaultValue("15s") Duration ttl,
    @DefaultValue("15s") Duration drainTimeout,
    @DefaultValue("1s") Duration drainPause,
    @DefaultValue("true") boolean trustLane) {

  /** Leaves out the token. */
  @Override
  public String toString() {
    return "SsGovernProperties" + server;
  }
}
