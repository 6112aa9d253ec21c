package probe;

import io.ssgovern.spring.LeaderOnly;
import io.ssgovern.spring.Leadership;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.nio.file.StandardOpenOption;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** An application whose job appends its name and its token to a file. */
@Configuration
@EnableAutoConfiguration
@EnableScheduling
public class Jobs {
  public static class Reminders {
    @Value("${job.name}")
    private String name;

    @Value("${job.file}")
    private String file;

    @LeaderOnly
    @Scheduled(fixedDelay = 50)
    public void send() throws IOException {
      byte[] line = (name + " " + Leadership.token() + "\n").getBytes(StandardCharsets.UTF_8);
      Files.write(Paths.get(file), line, StandardOpenOption.APPEND);
    }
  }

  @Bean
  Reminders reminders() {
    return new Reminders();
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Jobs.class, arguments);
  }
}
