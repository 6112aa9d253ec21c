package io.ssgovern.spring.clients;

import feign.Request;
import io.ssgovern.spring.balancer.Endpoint;
import java.util.Collection;
import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.cloud.client.ServiceInstance;

/** Changes the headers of Feign's requests, which are immutable. */
final class FeignRequests {
  /** Returns a copy of a request's headers that can be changed. */
  static Map<String, Collection<String>> headersOf(Request request) {
    Map<String, Collection<String>> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    headers.putAll(request.headers());
    return headers;
  }

  static void addHeaders(ServiceInstance chosen, Map<String, Collection<String>> headers) {
    Endpoint.headersOf(chosen)
        .forEach((name, value) -> headers.put(name, Collections.singletonList(value)));
  }

  static Request withHeaders(Request old, Map<String, Collection<String>> headers) {
    return Request.create(
        old.httpMethod(), old.url(), headers, old.body(), old.charset(), old.requestTemplate());
  }
}
