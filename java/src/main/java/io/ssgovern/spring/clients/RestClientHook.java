package io.ssgovern.spring.clients;

import io.ssgovern.spring.balancer.Endpoint;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.LoadBalancerRequestTransformer;
import org.springframework.http.HttpRequest;

/** Adds the balancer's headers to the calls of RestTemplate and RestClient. */
final class RestClientHook implements LoadBalancerRequestTransformer {
  @Override
  public HttpRequest transformRequest(HttpRequest request, ServiceInstance instance) {
    Endpoint.headersOf(instance).forEach(request.getHeaders()::set);
    return request;
  }
}
