package example;

import java.util.HashMap;
import java.util.Map;
import java.util.stream.Collectors;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** Registers `orders`, and follows it and its configuration. The starter selects the protocol. */
@SpringBootApplication
@EnableScheduling
public class Orders {
    private final DiscoveryClient discovery;
    private final Environment environment;
    private final Map<String, String> shown = new HashMap<>();

    Orders(DiscoveryClient discovery, Environment environment) {
        this.discovery = discovery;
        this.environment = environment;
    }

    @Scheduled(fixedDelay = 250)
    void showChanges() {
        show("orders", discovery.getInstances("orders").stream()
                .map(each -> each.getHost() + ":" + each.getPort())
                .sorted()
                .collect(Collectors.joining(" ")));
        if (environment.containsProperty("greeting")) {
            show("config", "greeting=" + environment.getProperty("greeting"));
        }
    }

    private void show(String subject, String text) {
        if (!text.equals(shown.put(subject, text))) {
            System.out.println(subject + ": " + text);
        }
    }

    public static void main(String[] args) {
        SpringApplication.run(Orders.class, args);
    }
}
