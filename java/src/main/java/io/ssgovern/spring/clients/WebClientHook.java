package io.ssgovern.spring.clients;

import io.ssgovern.spring.balancer.Endpoint;
import java.util.Map;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.reactive.LoadBalancerClientRequestTransformer;
import org.springframework.web.reactive.function.client.ClientRequest;

/** Adds the balancer's headers to WebClient's calls. */
final class WebClientHook implements LoadBalancerClientRequestTransformer {
  @Override
  public ClientRequest transformRequest(ClientRequest request, ServiceInstance instance) {
    Map<String, String> added = Endpoint.headersOf(instance);
    return ClientRequest.from(request).headers(headers -> added.forEach(headers::set)).build();
  }
}
