package io.ssgovern.spring.balancer;

import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.calls.Target;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.RequestData;

/** An instance as Spring sees it. One that was chosen for a call carries that call's headers. */
public final class Endpoint extends DefaultServiceInstance {
  /** A request's attribute, in which the balancer leaves its choice for the Web MVC gateway. */
  public static final class Chosen {
    public static final String ATTRIBUTE = Chosen.class.getName();
    public volatile Endpoint endpoint;

    /** The gateway's latest call for this request. Null before the balancer's first choice. */
    public volatile Attempts attempts;

    private final String ip;

    /** Takes the address of the gateway's user. */
    public Chosen(String ip) {
      this.ip = ip;
    }

    /** Returns null unless the Web MVC gateway has sent this request. */
    public static Chosen of(RequestData request) {
      return request == null || request.getAttributes() == null
          ? null
          : (Chosen) request.getAttributes().get(ATTRIBUTE);
    }

    /** Ends the latest call, if there is one. */
    public void end() {
      if (attempts != null) {
        attempts.end();
      }
    }

    /** A route's Retry filter asks the balancer again, and each of its attempts is a call. */
    Attempts begin(String service) {
      end();
      attempts = new Attempts(service, null).single().ofGateway(ip);
      return attempts;
    }
  }

  private final Map<String, String> headers;
  private final boolean isChosen;

  /** The clients' hooks add these headers to the call. */
  public Endpoint(String service, Target.Instance instance, Map<String, String> headers) {
    this(service, instance, headers, !headers.isEmpty());
  }

  private Endpoint(
      String service, Target.Instance instance, Map<String, String> headers, boolean isChosen) {
    super(
        instance.id,
        service,
        bracketed(instance.host),
        instance.port,
        "true".equals(instance.labels.get("secure")),
        instance.labels);
    this.headers = headers;
    this.isChosen = isChosen;
  }

  static Endpoint chosen(String service, Target.Instance instance, Map<String, String> headers) {
    return new Endpoint(service, instance, headers, true);
  }

  /** Whether the balancer has chosen it for a call, or a switch has. */
  public boolean isChosen() {
    return isChosen;
  }

  /** The answers of switches have no TLS. Null keeps the scheme of the call. */
  @Override
  public String getScheme() {
    return headers.containsKey(SwitchAnswers.HEADER) ? "http" : null;
  }

  /** Converts an instance of another source, such as Spring's static list. */
  static Target.Instance instanceOf(ServiceInstance other) {
    Map<String, String> labels = new HashMap<>();
    if (other.getMetadata() != null) {
      labels.putAll(other.getMetadata());
    }
    boolean isSecure = other.isSecure() || "https".equals(other.getScheme());
    labels.put("secure", String.valueOf(isSecure));
    int port = other.getPort() > 0 ? other.getPort() : isSecure ? 443 : 80;
    String zone = labels.getOrDefault("zone", "");
    return new Target.Instance(
        address(other.getHost(), port), other.getHost(), port, 1, true, zone, labels);
  }

  /** Returns the headers that a client must add to its call of this instance. */
  public static Map<String, String> headersOf(ServiceInstance instance) {
    return instance instanceof Endpoint ? ((Endpoint) instance).headers : Collections.emptyMap();
  }

  public static String address(String host, int port) {
    return bracketed(host) + ":" + port;
  }

  public static String bracketed(String host) {
    return host.contains(":") && !host.startsWith("[") ? "[" + host + "]" : host;
  }
}
