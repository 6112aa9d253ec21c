package probe;

import de.codecentric.boot.admin.server.config.EnableAdminServer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Spring Boot Admin, which finds its applications in the registry. */
@SpringBootConfiguration
@EnableAutoConfiguration
@EnableAdminServer
public class Admin {
  public static void main(String[] arguments) {
    SpringApplication.run(Admin.class, arguments);
  }
}
