package company;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import javax.sql.DataSource;
import org.apache.seata.core.context.RootContext;
import org.apache.seata.rm.datasource.DataSourceProxy;
import org.apache.seata.rm.datasource.xa.DataSourceProxyXA;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.boot.*;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.jdbc.DataSourceAutoConfiguration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.stereotype.Service;
import org.springframework.transaction.support.TransactionTemplate;

/** Makes slow transfers in the modes XA and AT, as tests/compat/company/transactions.py describes. */
@SpringBootApplication(exclude = DataSourceAutoConfiguration.class)
public class Transfers {
    static class Refused extends RuntimeException {}

    static void pause() { LockSupport.parkNanos(500_000_000); }

    static void book(DataSource source, String id, int amount) {
        new TransactionTemplate(new DataSourceTransactionManager(source)).executeWithoutResult(status -> {
            JdbcTemplate database = new JdbcTemplate(source);
            database.update("update account set balance = balance + ? where id = ?", amount, ThreadLocalRandom.current().nextInt(1000));
            database.update("insert into ledger (transfer, amount) values (?, ?)", id, amount);
            pause();
        });
    }

    @Service
    public static class Teller {
        @GlobalTransactional
        public void transfer(StringBuilder id, DataSource from, DataSource to) {
            id.append(RootContext.getXID());
            int amount = ThreadLocalRandom.current().nextInt(1, 50);
            book(from, id.toString(), -amount);
            book(to, id.toString(), amount);
            pause();
            if (amount % 5 == 0) throw new Refused();
        }
    }

    static DataSource source(String kind, String side) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://127.0.0.1:%s/%s_%s?user=postgres".formatted(System.getenv("PGPORT"), kind, side));
        return kind.equals("xa") ? new DataSourceProxyXA(pool) : new DataSourceProxy(pool);
    }

    static void work(Teller teller, String kind, DataSource from, DataSource to) {
        for (; ; pause()) {
            StringBuilder id = new StringBuilder();
            String told = "idle";
            try {
                if (!Files.exists(Path.of(System.getenv("IDLE_FILE")))) {
                    teller.transfer(id, from, to);
                    told = "committed";
                }
            } catch (Refused refused) {
                told = "undone";
            } catch (RuntimeException error) {
                System.out.println(error);
                told = "unknown";
            }
            System.out.println(kind + ": " + told + " " + id);
        }
    }

    public static void main(String[] arguments) {
        Teller teller = SpringApplication.run(Transfers.class, arguments).getBean(Teller.class);
        List<Thread> threads = new ArrayList<>();
        // The proxy that is created last sets the mode of the process, which only AT needs.
        for (String kind : List.of("xa", "at")) {
            DataSource from = source(kind, "east"), to = source(kind, "west");
            threads.add(new Thread(() -> work(teller, kind, from, to)));
        }
        threads.forEach(Thread::start);
    }
}
