package io.ssgovern.spring.databases;

import com.alibaba.druid.filter.FilterEventAdapter;
import com.alibaba.druid.pool.DruidDataSource;
import com.alibaba.druid.proxy.jdbc.PreparedStatementProxy;
import com.alibaba.druid.proxy.jdbc.ResultSetProxy;
import com.alibaba.druid.proxy.jdbc.StatementProxy;
import java.util.List;
import org.apache.commons.logging.LogFactory;

/** Times statements as a filter of Druid, whose connections have a class that no proxy can have. */
final class DruidStatements extends FilterEventAdapter {
  private static final String EXECUTION = DruidStatements.class.getName();

  private final JdbcCalls calls;

  private DruidStatements(JdbcCalls calls) {
    this.calls = calls;
  }

  static boolean isPool(Object bean) {
    return bean instanceof DruidDataSource;
  }

  /** Adds the filter, unless the pool has it. */
  static void addTo(Object bean, String name, JdbcCalls calls) {
    DruidDataSource pool = (DruidDataSource) bean;
    if (pool.getProxyFilters().stream().anyMatch(DruidStatements.class::isInstance)) {
      return;
    } else if (pool.getProxyFilters().isEmpty() && pool.getCreateCount() > 0) {
      LogFactory.getLog(DruidStatements.class)
          .warn(
              "not recording statements on the connections that the bean "
                  + name
                  + " has opened already: use @Bean(initMethod = \"init\") instead of calling"
                  + " init");
    }
    pool.getProxyFilters().add(new DruidStatements(calls));
  }

  @Override
  protected void statementExecuteBefore(StatementProxy statement, String sql) {
    if (calls.isOn()) {
      String url = statement.getConnectionProxy().getDirectDataSource().getUrl();
      statement.putAttribute(EXECUTION, calls.start(calls.databaseAt(url), sql));
    }
  }

  @Override
  protected void statementExecuteQueryBefore(StatementProxy statement, String sql) {
    statementExecuteBefore(statement, sql);
  }

  @Override
  protected void statementExecuteUpdateBefore(StatementProxy statement, String sql) {
    statementExecuteBefore(statement, sql);
  }

  @Override
  protected void statementExecuteBatchBefore(StatementProxy statement) {
    List<String> batch = statement.getBatchSqlList();
    boolean isOne = statement instanceof PreparedStatementProxy || batch.isEmpty();
    statementExecuteBefore(
        statement, isOne ? statement.getBatchSql() : batch.get(batch.size() - 1));
  }

  @Override
  protected void statementExecuteAfter(StatementProxy statement, String sql, boolean result) {
    end(statement, null);
  }

  @Override
  protected void statementExecuteQueryAfter(
      StatementProxy statement, String sql, ResultSetProxy rows) {
    end(statement, null);
  }

  @Override
  protected void statementExecuteUpdateAfter(StatementProxy statement, String sql, int count) {
    end(statement, null);
  }

  @Override
  protected void statementExecuteBatchAfter(StatementProxy statement, int[] counts) {
    end(statement, null);
  }

  @Override
  protected void statement_executeErrorAfter(
      StatementProxy statement, String sql, Throwable error) {
    end(statement, error);
  }

  private static void end(StatementProxy statement, Throwable failure) {
    Object execution = statement.getAttributes().remove(EXECUTION);
    if (execution != null) {
      ((JdbcCalls.Execution) execution).end(failure);
    }
  }
}
