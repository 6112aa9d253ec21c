package bench;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestTemplate;

/** A request runs two statements, calls the service stock, and logs a line: four spans. */
@SpringBootApplication
public class Busy {
  private static final Logger LOG = LoggerFactory.getLogger(Busy.class);

  public static void main(String[] arguments) {
    SpringApplication.run(Busy.class, arguments);
  }

  @Bean
  @LoadBalanced
  RestTemplate client() {
    return new RestTemplate();
  }

  @RestController
  record Orders(RestTemplate client, JdbcTemplate database) {
    Orders {
      database.execute("create table orders as select x as id, 0 as views from system_range(0, 9)");
    }

    @GetMapping("/orders/{id}")
    String order(@PathVariable long id) {
      database.update("update orders set views = views + 1 where id = ?", id % 10);
      var views = database.queryForObject("select views from orders where id = ?", int.class, 1);
      LOG.info("showing the order {} after {} views", id, views);
      return client.getForObject("http://stock/", String.class);
    }

    /** Every statement with a literal is new, so no cache of statements knows it. */
    @GetMapping("/{kind}/{count}/{id}")
    String queries(@PathVariable String kind, @PathVariable int count, @PathVariable long id) {
      var sql = "select views from orders where id = ? and views <> ";
      for (int index = 1; index <= count; index++) {
        long other = kind.equals("literal") ? -(id * count + index) : -1;
        database.queryForObject(sql + other, int.class, 1);
      }
      return "1";
    }
  }
}
