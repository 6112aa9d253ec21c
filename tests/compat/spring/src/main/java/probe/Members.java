package probe;

import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.concurrent.Callable;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Import;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import reactor.core.publisher.Mono;

/** A service, on servlets or WebFlux, that answers every exception with status 200 and a code. */
@SpringBootConfiguration
@EnableAutoConfiguration
@Import({Members.Logins.class, Members.Errors.class})
public class Members {
  public static class R {
    private final int code;

    R(int code) {
      this.code = code;
    }

    public int getCode() {
      return code;
    }
  }

  public static class WrongPassword extends RuntimeException {}

  public static class OutOfStock extends RuntimeException {}

  @RestController
  static class Logins {
    /** What the action `login` does. */
    @Value("${members.fault:none}")
    volatile String fault;

    @GetMapping("/{action}")
    R act(@PathVariable("action") String action) throws SQLException {
      switch ("login".equals(action) ? fault : action) {
        case "database":
          DriverManager.getConnection("jdbc:gone:members").close();
          return new R(0);
        case "code":
          return new R(500);
        case "password":
          throw new WrongPassword();
        case "input":
          return new R(Integer.parseInt(action));
        case "stock":
          throw new OutOfStock();
        case "cast":
          return (R) (Object) action;
        default:
          return new R(0);
      }
    }

    @GetMapping("/later/{action}")
    Mono<ResponseEntity<R>> later(@PathVariable("action") String action) {
      Callable<R> work = () -> act(action);
      return Mono.fromCallable(work).map(ResponseEntity::ok);
    }

    @GetMapping("/number/{number}")
    R number(@PathVariable("number") int number) {
      return new R(0);
    }

    @GetMapping("/break/{fault}")
    void breakDown(@PathVariable("fault") String next) {
      fault = next;
    }
  }

  /** As in many systems, a business exception gets the same code as a fault. */
  @RestControllerAdvice
  static class Errors {
    @Value("${members.logs:false}")
    boolean logs;

    @ExceptionHandler(Exception.class)
    R any(Exception thrown) {
      if (logs) {
        LogFactory.getLog(Members.class).error("unexpected", thrown);
      }
      return new R(500);
    }
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Members.class, arguments);
  }
}
