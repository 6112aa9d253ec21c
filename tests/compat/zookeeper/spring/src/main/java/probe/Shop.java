package probe;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.context.ConfigurableApplicationContext;

/** Registers itself through Spring Cloud Zookeeper, and prints the service `orders` and the key `greeting`. */
@SpringBootApplication
public class Shop {
    public static void main(String[] args) throws Exception {
        ConfigurableApplicationContext spring = SpringApplication.run(Shop.class, args);
        DiscoveryClient discovery = spring.getBean(DiscoveryClient.class);
        for (;; Thread.sleep(500)) {
            System.out.println("orders: " + discovery.getInstances("orders").stream().map(each -> each.getUri()).toList());
            System.out.println("greeting: " + spring.getEnvironment().getProperty("greeting"));
        }
    }
}
