package probe;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;

/** Prints a setting, and the metadata of the instances of `stock`. */
@SpringBootApplication
public class SpringProbe {
    public static void main(String[] args) {
        try {
            var context = SpringApplication.run(SpringProbe.class, args);
            System.out.println(context.getEnvironment().getProperty("greeting"));
            DiscoveryClient discovery = context.getBean(DiscoveryClient.class);
            discovery.getInstances("stock").forEach(each -> System.out.println(each.getMetadata()));
        } catch (Exception error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }
}
