package io.ssgovern.spring;

import java.util.Map;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;

/** An instance as Spring sees it. One that was chosen for a call carries that call's headers. */
final class Endpoint extends DefaultServiceInstance {
  private final Map<String, String> headers;

  Endpoint(String service, Target.Instance instance, Map<String, String> headers) {
    super(
        instance.id(),
        service,
        bracketed(instance.host()),
        instance.port(),
        "true".equals(instance.labels().get("secure")),
        instance.labels());
    this.headers = headers;
  }

  /** The answers of switches have no TLS. Null keeps the scheme of the call. */
  @Override
  public String getScheme() {
    return headers.containsKey(SwitchAnswers.HEADER) ? "http" : null;
  }

  static Map<String, String> headersOf(ServiceInstance instance) {
    return instance instanceof Endpoint chosen ? chosen.headers : Map.of();
  }

  static String bracketed(String host) {
    return host.contains(":") && !host.startsWith("[") ? "[" + host + "]" : host;
  }
}
