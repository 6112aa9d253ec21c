package io.ssgovern.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.GlobalFilter;
import org.springframework.cloud.gateway.filter.ReactiveLoadBalancerClientFilter;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/** Adds the balancer's headers to the requests that Spring Cloud Gateway forwards. */
@ConditionalOnClass(name = "org.springframework.cloud.gateway.filter.GlobalFilter")
final class GatewayHook implements GlobalFilter, Ordered {
  /** A gateway forwards all headers, so a request's own claims must be taken out. */
  private static final List<String> REPLACED =
      Arrays.asList("baggage", "service-lane", "ssg-caller", "ssg-labels");

  @Override
  public int getOrder() {
    return ReactiveLoadBalancerClientFilter.LOAD_BALANCER_CLIENT_FILTER_ORDER + 1;
  }

  @Override
  public Mono<Void> filter(ServerWebExchange exchange, GatewayFilterChain chain) {
    Response<ServiceInstance> chosen =
        exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_LOADBALANCER_RESPONSE_ATTR);
    if (chosen == null || !(chosen.getServer() instanceof Endpoint)) {
      return chain.filter(exchange);
    }
    Map<String, String> added = Endpoint.headersOf(chosen.getServer());
    return chain.filter(
        exchange.mutate().request(each -> each.headers(all -> replace(all, added))).build());
  }

  /** HttpHeaders.remove differs between Spring 6 and 7, so the headers are written anew. */
  private static void replace(HttpHeaders headers, Map<String, String> added) {
    Map<String, List<String>> kept = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    headers.forEach((name, values) -> kept.put(name, new ArrayList<>(values)));
    REPLACED.forEach(kept::remove);
    headers.clear();
    kept.forEach((name, values) -> values.forEach(value -> headers.add(name, value)));
    added.forEach(headers::set);
  }
}
