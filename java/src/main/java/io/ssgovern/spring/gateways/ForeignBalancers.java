package io.ssgovern.spring.gateways;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.nodes.Features;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.LogFactory;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.gateway.route.Route;

/** Warns of the routes whose instance a filter of the application chooses, beside all rules. */
final class ForeignBalancers {
  private final Features features;
  private final Set<String> warned = ConcurrentHashMap.newKeySet();

  ForeignBalancers(Features features) {
    this.features = features;
  }

  /** Either argument may be null. Such a filter need not leave its choice in the exchange. */
  void check(Route route, ServiceInstance chosen) {
    if (route == null || chosen instanceof Endpoint && ((Endpoint) chosen).isChosen()) {
      return;
    }
    String scheme = String.valueOf(route.getUri().getScheme());
    String service = route.getUri().getHost();
    service =
        service == null ? route.getUri().getSchemeSpecificPart().replaceAll(".*//", "") : service;
    if ((chosen != null || scheme.toLowerCase(Locale.ROOT).contains("lb")) && warned.add(service)) {
      LogFactory.getLog(ForeignBalancers.class)
          .warn(
              ("no rule applies to the route " + route.getId() + ", because a filter of this")
                  + (" application chooses the instance of " + service + ": remove that filter,")
                  + (" and write the route's uri as lb://" + service));
      features.addBypass("GlobalFilter", service);
    }
  }
}
