package io.ssgovern.spring.clients;

import feign.Request;
import java.util.Collection;
import java.util.Map;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.openfeign.loadbalancer.LoadBalancerFeignRequestTransformer;

/** Adds the balancer's headers to Feign's calls. */
public final class FeignHook implements LoadBalancerFeignRequestTransformer {
  @Override
  public Request transformRequest(Request old, ServiceInstance instance) {
    Map<String, Collection<String>> headers = FeignRequests.headersOf(old);
    FeignRequests.addHeaders(instance, headers);
    return FeignRequests.withHeaders(old, headers);
  }
}
