package io.ssgovern.spring.clients;

import feign.Capability;
import feign.Client;
import java.util.Collection;
import java.util.Map;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.CompletionContext;
import org.springframework.cloud.client.loadbalancer.LoadBalancerLifecycle;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.Response;

/**
 * OpenFeign 3 has no hook between the choice of an instance and the request. So a request gets
 * headers that can still change, and the balancer's notice, in the same thread, changes them.
 *
 * <p>Public, because Feign calls a capability by reflection.
 */
public final class OldFeignHook
    implements Capability, LoadBalancerLifecycle<Object, Object, ServiceInstance> {
  private final ThreadLocal<Map<String, Collection<String>>> sending = new ThreadLocal<>();

  @Override
  public Client enrich(Client client) {
    return (old, options) -> {
      Map<String, Collection<String>> headers = FeignRequests.headersOf(old);
      sending.set(headers);
      try {
        return client.execute(FeignRequests.withHeaders(old, headers), options);
      } finally {
        sending.remove();
      }
    };
  }

  @Override
  public void onStart(Request<Object> call) {}

  @Override
  public void onStartRequest(Request<Object> call, Response<ServiceInstance> chosen) {
    if (sending.get() != null && chosen != null) {
      FeignRequests.addHeaders(chosen.getServer(), sending.get());
    }
  }

  @Override
  public void onComplete(CompletionContext<Object, ServiceInstance, Object> call) {}
}
