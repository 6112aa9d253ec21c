import static org.springframework.beans.factory.support.BeanDefinitionBuilder.rootBeanDefinition;

import com.mysql.cj.jdbc.MysqlDataSource;
import java.sql.*;
import java.util.*;
import java.util.concurrent.*;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.xa.DataSourceProxyXA;
import org.apache.seata.rm.tcc.api.*;
import org.apache.seata.spring.annotation.*;
import org.apache.seata.tm.TransactionManagerHolder;
import org.postgresql.ds.PGSimpleDataSource;
import org.springframework.context.support.GenericApplicationContext;

/** Scenes AT_URL XA_URL: prints for each scene what its caller saw, its balance, and the TCC calls. */
public class Scenes {
    static final List<String> calls = new CopyOnWriteArrayList<>();
    static int account;

    public interface Work { void run() throws Exception; }

    @LocalTCC
    public interface Stock {
        @TwoPhaseBusinessAction(name = "stock", commitMethod = "confirm", rollbackMethod = "cancel")
        boolean reserve(BusinessActionContext context, @BusinessActionContextParameter(paramName = "item") String item);
        boolean confirm(BusinessActionContext context);
        boolean cancel(BusinessActionContext context);
    }

    public static class Shelf implements Stock {
        public boolean reserve(BusinessActionContext context, @BusinessActionContextParameter(paramName = "item") String item) { return calls.add("try"); }
        public boolean confirm(BusinessActionContext context) { return calls.add("confirm " + context.getActionContext("item")); }
        public boolean cancel(BusinessActionContext context) { return calls.add("cancel " + context.getActionContext("item")); }
    }

    public static class Global {
        @GlobalTransactional(timeoutMills = 300_000) public void run(Work work) throws Exception { work.run(); }
        @GlobalTransactional(timeoutMills = 1_000) public void briefly(Work work) throws Exception { work.run(); }
    }

    static DataSource source(String url) {
        if (url.startsWith("jdbc:mysql")) {
            MysqlDataSource source = new MysqlDataSource();
            source.setUrl(url);
            return source;
        }
        PGSimpleDataSource source = new PGSimpleDataSource();
        source.setUrl(url);
        return source;
    }

    static void sql(DataSource source, String text) throws SQLException {
        try (Connection connection = source.getConnection(); Statement statement = connection.createStatement()) { statement.execute(text); }
    }

    static void pay(DataSource source) throws SQLException { sql(source, "update account set balance = balance - 10 where id = " + account); }

    /** Loses the connection before the prepare, and swallows the error as Spring does when it closes one. */
    static void bookAndLose(DataSource source, DataSource plain, boolean commits) {
        boolean isMysql = plain instanceof MysqlDataSource;
        try (Connection connection = source.getConnection()) {
            connection.setAutoCommit(false);
            Statement statement = connection.createStatement();
            statement.execute("insert into ledger values ('lost', 10)");
            ResultSet id = statement.executeQuery(isMysql ? "select connection_id()" : "select pg_backend_pid()");
            id.next();
            sql(plain, (isMysql ? "kill %d" : "select pg_terminate_backend(%d, 60000)").formatted(id.getLong(1)));
            // A rollback that fails is not reported to the coordinator.
            if (commits) connection.commit(); else connection.rollback();
        } catch (SQLException swallowed) {
            calls.add("lost");
        }
    }

    static void refuse() { throw new IllegalStateException("refused"); }

    static void untilNotOpen() throws Exception {
        while (TransactionManagerHolder.get().getStatus(RootContext.getXID()).getCode() == 1) Thread.sleep(100);
    }

    static void scene(String name, DataSource plain, Work work) throws Exception {
        sql(plain, "insert into account values (" + ++account + ", 100)");
        calls.clear();
        String seen = "returned";
        try {
            work.run();
        } catch (Throwable thrown) {
            thrown.printStackTrace();
            seen = "threw";
        }
        RootContext.unbind();
        System.out.println("scene: " + name + " " + seen + " " + calls);
    }

    public static void main(String[] urls) throws Exception {
        GenericApplicationContext spring = new GenericApplicationContext();
        spring.registerBeanDefinition("scanner", rootBeanDefinition(GlobalTransactionScanner.class).addConstructorArgValue("scenes").addConstructorArgValue("any_group").getBeanDefinition());
        spring.registerBeanDefinition("stock", rootBeanDefinition(Shelf.class).getBeanDefinition());
        spring.registerBeanDefinition("global", rootBeanDefinition(Global.class).getBeanDefinition());
        spring.refresh();
        Stock stock = (Stock) spring.getBean("stock");
        Global global = (Global) spring.getBean("global");

        DataSource plain = source(urls[0]), at = new DataSourceProxy(plain);
        scene("commit", plain, () -> global.run(() -> { pay(at); stock.reserve(null, "茶"); }));
        scene("rollback", plain, () -> global.run(() -> { pay(at); pay(at); stock.reserve(null, "茶"); refuse(); }));
        scene("time-out", plain, () -> global.briefly(Scenes::untilNotOpen));
        scene("late-join", plain, () -> global.briefly(() -> { untilNotOpen(); pay(at); }));
        scene("undone-by-another", plain, () -> global.run(() -> { pay(at); TransactionManagerHolder.get().rollback(RootContext.getXID()); }));
        scene("locked", plain, () -> global.run(() -> {
            pay(at);
            for (String text : List.of("update account set balance = 0 where id = %d", "select * from account where id = %d for update")) {
                FutureTask<Void> other = new FutureTask<>(() -> { global.run(() -> sql(at, text.formatted(account))); return null; });
                new Thread(other).start();
                try { other.get(); } catch (ExecutionException error) { calls.add(error.getCause().getClass().getSimpleName()); }
            }
        }));
        scene("dirty", plain, () -> global.run(() -> { pay(at); pay(plain); refuse(); }));

        // The proxy that is created last sets the mode of the whole process.
        DataSource other = source(urls[1]), xa = new DataSourceProxyXA(other);
        scene("xa-commit", other, () -> global.run(() -> pay(xa)));
        scene("xa-rollback", other, () -> global.run(() -> { pay(xa); refuse(); }));
        scene("xa-failed", other, () -> global.run(() -> sql(xa, "insert into account values (" + account + ", 0)")));
        scene("xa-lost", other, () -> global.run(() -> { pay(xa); bookAndLose(xa, other, true); }));
        scene("xa-unreported", other, () -> global.run(() -> bookAndLose(xa, other, false)));
        System.out.println("done: yes");
        Thread.sleep(Long.MAX_VALUE);
    }
}
