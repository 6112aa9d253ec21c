package field;

import com.zaxxer.hikari.HikariDataSource;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** A service with one slow query, and one query in a loop. Its values all contain "hush". */
@SpringBootApplication
public class Orders {
  private static final ThreadLocal<String> SOURCE = new ThreadLocal<>();

  public static void main(String[] arguments) {
    SpringApplication.run(Orders.class, arguments);
  }

  /** One target is a bean, and the other is not. */
  @Configuration
  @ConditionalOnProperty("routing.first")
  static class Routing {
    @Bean
    HikariDataSource first(@Value("${routing.first}") String url) {
      HikariDataSource pool = new HikariDataSource();
      pool.setJdbcUrl(url);
      return pool;
    }

    @Bean
    @Primary
    AbstractRoutingDataSource routes(
        HikariDataSource first, @Value("${routing.second}") String url) {
      AbstractRoutingDataSource routes =
          new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
              return SOURCE.get();
            }
          };
      routes.setDefaultTargetDataSource(first);
      routes.setTargetDataSources(
          new HashMap<>(Collections.singletonMap("second", new DriverManagerDataSource(url))));
      return routes;
    }
  }

  @RestController
  static class Pages {
    @Autowired ApplicationContext context;
    @Autowired JdbcTemplate database;
    @Autowired TransactionTemplate transactions;
    @Autowired StringRedisTemplate redis;

    /** Spring has meters only for the connections of a pool that is open at the start. */
    @Autowired
    void open(DataSource source) throws java.sql.SQLException {
      source.getConnection().close();
    }

    @GetMapping("/report")
    int report() {
      redis.opsForValue().set("hush-key", "hush-value");
      redis.opsForValue().get("hush-key");
      String sql =
          "select count(*) from orders /* hush */ where note <> \"hush\" and sleep(0.4) = 0";
      return database.queryForObject(sql, Integer.class);
    }

    @GetMapping("/items")
    int items(@RequestParam int count) {
      return transactions.execute(
          status -> {
            for (int id = 0; id < count; id++) {
              database.queryForList("select note from orders where id = ?", id);
            }
            return count;
          });
    }

    /** Returns the number of orders, which a rolled back transaction must not change. */
    @GetMapping("/mistakes")
    int mistakes() {
      for (String table : new String[] {"orders", "missing"}) {
        try {
          transactions.executeWithoutResult(
              status ->
                  database.batchUpdate(
                      "insert into " + table + " values (?, ?)",
                      java.util.Arrays.asList(new Object[] {2, "hush"}, new Object[] {1, "hush"})));
        } catch (DataAccessException expected) {
          System.out.println("refused: " + expected.getClass());
        }
      }
      return database.queryForObject("select count(id) from orders", Integer.class);
    }

    @GetMapping("/second")
    int second() throws ReflectiveOperationException {
      String holder = "com.baomidou.dynamic.datasource.toolkit.DynamicDataSourceContextHolder";
      boolean isDynamic = org.springframework.util.ClassUtils.isPresent(holder, null);
      SOURCE.set("second");
      if (isDynamic) {
        Class.forName(holder).getMethod("push", String.class).invoke(null, "second");
      }
      try {
        return database.queryForObject("select length('hush')", Integer.class);
      } finally {
        SOURCE.remove();
        if (isDynamic) {
          Class.forName(holder).getMethod("clear").invoke(null);
        }
      }
    }

    @GetMapping("/is")
    Map<String, Object> is(@RequestParam String type) throws ClassNotFoundException {
      boolean isSame = context.getBean(Class.forName(type)) == context.getBean(DataSource.class);
      return Collections.singletonMap("same", isSame);
    }
  }
}
