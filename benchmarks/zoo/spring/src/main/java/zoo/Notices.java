package zoo;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Answers every exception with status 200, as many admin frameworks do. */
@SpringBootApplication
@RestController
public class Notices {
  private final JdbcTemplate database;
  private final Map<Long, byte[]> kept = new ConcurrentHashMap<>();
  private final AtomicLong requests = new AtomicLong();

  @Value("${kept-bytes:0}")
  private int keptBytes;

  @Value("${kept-entries:1}")
  private long keptEntries;

  @Value("${table:information_schema.users}")
  private String table;

  @Value("${pause:0}")
  private long pauseMs;

  @Value("${logs:true}")
  private boolean logs;

  Notices(JdbcTemplate database) {
    this.database = database;
  }

  @GetMapping("/items/{id}")
  String item() throws InterruptedException {
    Thread.sleep(pauseMs);
    kept.computeIfAbsent(requests.incrementAndGet() % keptEntries, key -> new byte[keptBytes]);
    database.queryForObject("select count(*) from " + table, Integer.class);
    return "right";
  }

  @ExceptionHandler(Exception.class)
  Map<String, Object> failed(Exception error) {
    if (logs) {
      LoggerFactory.getLogger(Notices.class).error("the request failed", error);
    }
    return Map.of("code", 500);
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Notices.class, arguments);
  }
}
