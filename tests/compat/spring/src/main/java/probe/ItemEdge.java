package probe;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.ssgovern.spring.ItemChangedEvent;
import java.io.IOException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.gateway.event.RefreshRoutesEvent;
import org.springframework.cloud.gateway.route.RouteDefinition;
import org.springframework.cloud.gateway.route.RouteDefinitionLocator;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.event.EventListener;
import reactor.core.publisher.Flux;

/** Spring Cloud Gateway with the manual's bean for routes from a JSON item. */
@SpringBootConfiguration
@EnableAutoConfiguration
public class ItemEdge implements RouteDefinitionLocator {
  @Autowired ApplicationEventPublisher events;
  private volatile RouteDefinition[] routes = {};

  @EventListener
  void follow(ItemChangedEvent item) throws IOException {
    if (item.name().equals("routes.json")) {
      routes = new ObjectMapper().readValue(item.text(), RouteDefinition[].class);
      events.publishEvent(new RefreshRoutesEvent(this));
    }
  }

  @Override
  public Flux<RouteDefinition> getRouteDefinitions() {
    return Flux.fromArray(routes);
  }

  public static void main(String[] arguments) {
    SpringApplication.run(ItemEdge.class, arguments);
  }
}
