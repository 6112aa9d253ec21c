package io.ssgovern.spring.databases;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.alibaba.druid.pool.DruidDataSource;
import com.zaxxer.hikari.HikariDataSource;
import io.ssgovern.spring.records.Recorder;
import io.ssgovern.spring.records.Samples;
import io.ssgovern.spring.runtime.FakeRuntime;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import javax.sql.DataSource;
import org.h2.jdbc.JdbcConnection;
import org.h2.jdbcx.JdbcDataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.jdbc.metadata.HikariDataSourcePoolMetadata;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.StringUtils;

/** Data sources work as before, and count once. tests/compat runs real servers and Lettuce. */
class DatabaseHooksTest {
  private static final String URL = "jdbc:h2:mem:hooks;DB_CLOSE_DELAY=-1";

  private final Recorder recorder = new Recorder(new FakeRuntime(), () -> 1, "cart", "v1");
  private final DatabaseHooks hooks = new DatabaseHooks(true);

  DatabaseHooksTest() {
    recorder.configure(true, 0);
    hooks.connect(recorder);
  }

  @SuppressWarnings("unchecked")
  private <T> T bean(T made) {
    hooks.postProcessBeforeInitialization(made, "source");
    return (T) hooks.postProcessAfterInitialization(made, "source");
  }

  private static HikariDataSource hikari() {
    HikariDataSource pool = new HikariDataSource();
    pool.setJdbcUrl(URL);
    return pool;
  }

  private String report() {
    recorder.endInterval(1, 10, Collections.emptyMap(), new Samples());
    return new String(recorder.outbox.reportFor("a", 0), StandardCharsets.ISO_8859_1);
  }

  /** Each failed call has a span, and each span names its error once. */
  private void assertFailsOnce(DataSource source) {
    assertThrows(
        RuntimeException.class,
        () -> new JdbcTemplate(source).execute("select 'hush' from nowhere"));
    String report = report();
    assertEquals(1, StringUtils.countOccurrencesOf(report, "JdbcSQLSyntaxErrorException"), report);
    assertTrue(report.contains("select ? from nowhere") && report.contains("h2@cart"), report);
    assertFalse(report.contains("hush"), report);
  }

  @Test
  void hikariKeepsItsTypeItsMetersAndItsConnections() throws SQLException {
    try (HikariDataSource pool = bean(hikari())) {
      Connection connection = pool.getConnection();
      assertEquals(1, new HikariDataSourcePoolMetadata(pool).getActive());
      try (Statement statement = connection.createStatement()) {
        assertSame(connection, statement.getConnection());
      }
      JdbcConnection own = (JdbcConnection) connection.unwrap(Connection.class);
      pool.evictConnection(connection);
      assertEquals(0, pool.getHikariPoolMXBean().getActiveConnections(), own.toString());
      assertFailsOnce(pool);
    }
  }

  @Test
  void druidStaysTheSameObjectAndIsHookedOnce() {
    try (DruidDataSource pool = new DruidDataSource()) {
      pool.setUrl(URL);
      assertSame(pool, bean(bean(pool)));
      assertEquals(1, pool.getProxyFilters().size());
      assertFailsOnce(bean(new LazyConnectionDataSourceProxy(pool)));
    }
  }

  @Test
  void nestedDataSourcesCountOnce() {
    try (HikariDataSource pool = bean(hikari())) {
      assertFailsOnce(bean(new LazyConnectionDataSourceProxy(pool)));
    }
  }

  @Test
  void theProxyJoinsTheTransactionsOfItsTarget() {
    DataSource target = new DriverManagerDataSource(URL);
    JdbcTemplate database = new JdbcTemplate(bean(target));
    database.execute("create table joined (id int)");
    new TransactionTemplate(new DataSourceTransactionManager(target))
        .executeWithoutResult(
            status -> {
              database.update("insert into joined values (1)");
              status.setRollbackOnly();
            });
    assertEquals(0, database.queryForObject("select count(*) from joined", Integer.class));
  }

  @Test
  void finalClassesAndUnwantedStatementsLeaveTheBeanAlone() {
    JdbcDataSource isFinal = new JdbcDataSource();
    assertSame(isFinal, bean(isFinal));
    DataSource scheduled =
        new DriverManagerDataSource(URL) {
          @Scheduled(fixedDelay = 1_000)
          private void reload() {}
        };
    assertSame(scheduled, bean(scheduled));
    DataSource plain = new DriverManagerDataSource(URL);
    assertSame(plain, new DatabaseHooks(false).postProcessAfterInitialization(plain, "source"));
  }

  static class Tenants extends DriverManagerDataSource {
    @Autowired Directory directory;

    Tenants() {
      super(URL);
    }
  }

  static class Directory {
    @Autowired Tenants source;
  }

  @Test
  void dataSourcesMayHaveCircularReferences() {
    try (AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext()) {
      context.getBeanFactory().addBeanPostProcessor(hooks);
      context.register(Tenants.class, Directory.class);
      context.refresh();
      assertSame(context.getBean(Tenants.class), context.getBean(Directory.class).source);
      assertFailsOnce(context.getBean(Tenants.class));
    }
  }

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      value = {
        "jdbc:mysql://db/shop?user=a@hush&password=hush | mysql@db:3306",
        "jdbc:mysql://hush:1/hush@db:3307,other/shop | mysql@db:3307",
        "jdbc:mysql://address=(host=db)(password=hush)/shop | mysql@",
        "jdbc:mysql://(host=db,password=a@hush,port=1)/shop | mysql@",
        "jdbc:p6spy:postgresql://[::1]:5433/shop | postgresql@[::1]:5433",
        "jdbc:sqlserver://db\\one;password=a@hush | mssql@db:1433",
        "jdbc:oracle:thin:hush/hush@//db:1522/shop | oracle@db:1522",
        "jdbc:oracle:thin:@db:1521:shop | oracle@db:1521",
        "jdbc:oracle:thin:hush/\"a@hush;b\"@db | oracle@",
        "jdbc:dm://db:5236 | other_sql@db:5236",
        "jdbc:h2:mem:hush;PASSWORD=hush | h2@",
      })
  void urlsGiveOnlyTheirSystemAndAddress(String url, String name) {
    JdbcUrl parsed = new JdbcUrl(url);
    assertEquals(name, parsed.system + "@" + parsed.address);
  }
}
