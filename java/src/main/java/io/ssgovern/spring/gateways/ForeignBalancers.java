package io.ssgovern.spring.gateways;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.nodes.Features;
import java.net.URI;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.gateway.route.Route;
import org.springframework.cloud.gateway.support.ServerWebExchangeUtils;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/**
 * Reports the routes that are written for a balancer of the application, such as {@code grayLb://}.
 *
 * <p>While its filter exists, no rule applies to such a route. Once the filter is deleted, Spring
 * forwards nothing and answers with an empty 200, which this class turns into an error.
 */
final class ForeignBalancers {
  private static final Log LOG = LogFactory.getLog(ForeignBalancers.class);

  private final Features features;
  private final Set<String> warned = ConcurrentHashMap.newKeySet();

  ForeignBalancers(Features features) {
    this.features = features;
  }

  /**
   * Returns the rest of the filter chain, with a check of its result. {@code chosen} may be null,
   * because a foreign filter may run later, and need not leave its choice in the exchange.
   */
  Mono<Void> watch(ServerWebExchange exchange, ServiceInstance chosen, Mono<Void> rest) {
    Route route = exchange.getAttribute(ServerWebExchangeUtils.GATEWAY_ROUTE_ATTR);
    if (route == null || chosen instanceof Endpoint && ((Endpoint) chosen).isChosen()) {
      return rest;
    } else if (chosen != null) {
      warn(route);
      return rest;
    }
    boolean isForBalancer = schemeOf(route).toLowerCase(Locale.ROOT).contains("lb");
    return isForBalancer ? rest.then(Mono.fromRunnable(() -> check(exchange, route))) : rest;
  }

  private void check(ServerWebExchange exchange, Route route) {
    if (ServerWebExchangeUtils.isAlreadyRouted(exchange)) {
      warn(route);
    } else if (!exchange.getResponse().isCommitted()) {
      String problem =
          ("the route " + route.getId() + " forwards nothing, because no filter handles ")
              + (schemeOf(route) + "://; write its uri as lb://" + serviceOf(route));
      if (warned.add(problem)) {
        LOG.error(problem);
      }
      throw new ResponseStatusException(503, problem, null);
    }
  }

  private void warn(Route route) {
    String service = serviceOf(route);
    if (warned.add(service)) {
      LOG.warn(
          ("no rule applies to the route " + route.getId() + ", because a filter of this")
              + (" application chooses the instance of " + service + ": remove that filter,")
              + (" and write the route's uri as lb://" + service));
      features.addBypass("GlobalFilter", service);
    }
  }

  private static String schemeOf(Route route) {
    return String.valueOf(route.getUri().getScheme());
  }

  private static String serviceOf(Route route) {
    URI uri = route.getUri();
    String host = uri.getHost();
    return host == null ? uri.getSchemeSpecificPart().replaceAll(".*//", "") : host;
  }
}
