package probe;

import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.web.client.RestClient;

/** The client that Spring 5 lacks. */
class Rest {
  @Bean
  @LoadBalanced
  RestClient.Builder restBuilder() {
    return RestClient.builder();
  }

  @Bean
  Clients.Getter getter(@LoadBalanced RestClient.Builder builder) {
    return url -> builder.build().get().uri(url).retrieve().body(String.class);
  }
}
