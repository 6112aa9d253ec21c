package probe;

import java.nio.file.*;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.dubbo.config.*;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.seata.spring.annotation.GlobalTransactional;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.openfeign.*;
import org.springframework.context.ApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.*;

/** One of two banks, which send each other money until the file `stop` exists in their home.
 * East calls west by Dubbo, and west calls east by Feign. */
@SpringBootApplication
@EnableFeignClients
public class Bank {
    static final String WEST = "dubbo://127.0.0.1:20891";

    public interface Books { void book(String transfer, int amount); }

    @FeignClient(name = "east", url = "http://127.0.0.1:8051")
    public interface East {
        @PostMapping("/book") void book(@RequestParam("transfer") String transfer, @RequestParam("amount") int amount);
    }

    @RestController
    public static class Accounts implements Books {
        private final JdbcTemplate database;

        Accounts(JdbcTemplate database) { this.database = database; }

        @PostMapping("/book")
        @Transactional
        public void book(@RequestParam("transfer") String transfer, @RequestParam("amount") int amount) {
            database.update("update account set balance = balance + ? where id = ?", amount, ThreadLocalRandom.current().nextInt(20));
            database.update("insert into ledger (id, amount) values (?, ?)", transfer, amount);
        }
    }

    @Service
    public static class Teller {
        @GlobalTransactional(timeoutMills = 15_000)
        public void transfer(String id, Books from, Books to) {
            int amount = ThreadLocalRandom.current().nextInt(1, 50);
            from.book(id, -amount);
            to.book(id, amount);
            if (amount % 5 == 0) throw new IllegalStateException("refused after both bookings");
        }
    }

    static Books connect(String name, ApplicationContext spring) {
        ApplicationConfig application = new ApplicationConfig(name);
        application.setQosEnable(false);
        DubboBootstrap dubbo = DubboBootstrap.getInstance().application(application).registry(new RegistryConfig("N/A"));
        if (name.equals("west")) {
            ServiceConfig<Books> service = new ServiceConfig<>();
            service.setInterface(Books.class);
            service.setRef(spring.getBean(Accounts.class)::book);
            dubbo.protocol(new ProtocolConfig("dubbo", 20891)).service(service).start();
            return spring.getBean(East.class)::book;
        }
        ReferenceConfig<Books> reference = new ReferenceConfig<>();
        reference.setInterface(Books.class);
        reference.setUrl(WEST + "?lazy=true&reconnect=true&heartbeat=1000&least.reconnect.duration=1000");
        reference.setCheck(false);
        reference.setTimeout(10_000);
        reference.setRetries(0);
        dubbo.reference(reference).start();
        return reference.get();
    }

    public static void main(String[] arguments) {
        ApplicationContext spring = SpringApplication.run(Bank.class, arguments);
        Books own = spring.getBean(Accounts.class), other = connect(spring.getEnvironment().getProperty("spring.application.name"), spring);
        Teller teller = spring.getBean(Teller.class);
        Runnable work = () -> {
            while (!Files.exists(Path.of(System.getProperty("user.home"), "stop"))) {
                String id = UUID.randomUUID().toString();
                try {
                    teller.transfer(id, own, other);
                    System.out.println("committed: " + id);
                } catch (RuntimeException error) {
                    System.out.println("failed: " + id + " " + error.toString().lines().findFirst().orElse(""));
                    java.util.concurrent.locks.LockSupport.parkNanos(200_000_000);
                }
            }
            System.out.println("stopped: yes");
        };
        new Thread(work).start();
        new Thread(work).start();
    }
}
