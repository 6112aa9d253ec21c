package bench;

import java.net.URI;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.DefaultRequest;
import org.springframework.cloud.client.loadbalancer.RequestData;
import org.springframework.cloud.client.loadbalancer.RequestDataContext;
import org.springframework.cloud.client.loadbalancer.reactive.ReactiveLoadBalancer;
import org.springframework.cloud.loadbalancer.core.RoundRobinLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpMethod;
import reactor.core.publisher.Mono;

/**
 * Answers each line of its input with one line. "ours MS" and "spring MS" print the seconds for one
 * choice; "await VERSION" prints a line once a choice has that version.
 */
@SpringBootApplication
public class Choosing {
  private static final DefaultRequest<?>[] CALLS = new DefaultRequest<?>[1024];

  public static void main(String[] arguments) {
    for (int user = 0; user < CALLS.length; user++) {
      HttpHeaders headers = new HttpHeaders();
      headers.set("accept", "application/json");
      headers.set("x-user", "user-" + user);
      URI url = URI.create("http://orders/orders/" + user);
      RequestData call = new RequestData(HttpMethod.GET, url, headers, null, Map.of());
      CALLS[user] = new DefaultRequest<>(new RequestDataContext(call));
    }
    try (var context = SpringApplication.run(Choosing.class, arguments)) {
      var factory = context.getBean(LoadBalancerClientFactory.class);
      var ours = factory.getInstance("orders");
      // Spring's default: round robin over its cached list.
      var lists = factory.getLazyProvider("orders", ServiceInstanceListSupplier.class);
      var spring = new RoundRobinLoadBalancer(lists, "orders");
      for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
        String command = input.next();
        if (command.equals("await")) {
          String version = input.next();
          while (!version.equals(choose(ours, 0).getMetadata().get("version"))) {
            LockSupport.parkNanos(200_000);
          }
          System.out.println(0);
        } else {
          System.out.println(measure(command.equals("ours") ? ours : spring, input.nextLong()));
        }
      }
    }
  }

  private static double measure(ReactiveLoadBalancer<ServiceInstance> balancer, long ms) {
    long began = System.nanoTime();
    long count = 0;
    while (System.nanoTime() - began < ms * 1_000_000) {
      for (int user = 0; user < CALLS.length; user++) {
        count += Integer.signum(choose(balancer, user).getPort());
      }
    }
    return (System.nanoTime() - began) / 1e9 / count;
  }

  private static ServiceInstance choose(ReactiveLoadBalancer<ServiceInstance> balancer, int user) {
    return Mono.from(balancer.choose(CALLS[user])).block().getServer();
  }
}
