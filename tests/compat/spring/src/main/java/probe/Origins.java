package probe;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.apache.ibatis.annotations.Insert;
import org.apache.ibatis.annotations.Mapper;
import org.apache.ibatis.annotations.Select;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Import;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.Query;
import org.springframework.data.jpa.repository.config.EnableJpaRepositories;
import org.springframework.http.MediaType;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Throws in each place where an exception can arise, and answers with 200 and its class. */
@SpringBootConfiguration
@EnableAutoConfiguration
@EnableJpaRepositories(considerNestedRepositories = true)
@Import({Origins.Actions.class, Origins.Errors.class})
public class Origins {
  /** member.xml maps it, because JPA's annotations differ between the releases. */
  public static class Member {
    private Long id;
    private String mail;

    public Member() {}

    Member(long id, String mail) {
      this.id = id;
      this.mail = mail;
    }

    public String getMail() {
      return mail;
    }
  }

  public interface JpaMembers extends JpaRepository<Member, Long> {
    @Query(value = "select mail from gone", nativeQuery = true)
    String inMissingTable();

    @Transactional
    default String mailOf(long id) {
      return getReferenceById(id).getMail();
    }
  }

  @Mapper
  public interface MappedMembers {
    @Insert("insert into member (id, mail) values (#{param1}, #{param2})")
    int add(long id, String mail);

    @Select("select mail from gone")
    String inMissingTable();
  }

  public static class Stock {
    public int count;
    private final List<String> tags = new ArrayList<>();

    public List<String> getTags() {
      return tags;
    }
  }

  @RestController
  static class Actions {
    @Autowired JpaMembers jpa;
    @Autowired MappedMembers mybatis;

    @Value("http://127.0.0.1:${server.port}/callee/")
    String callee;

    @GetMapping("/now/{action}")
    Object now(@PathVariable("action") String action) {
      String[] words = action.split("-");
      switch (words[0]) {
        case "template":
          return new RestTemplate().getForObject(callee + words[1], Stock.class);
        case "webclient":
          return WebClient.create(callee + words[1])
              .get()
              .retrieve()
              .bodyToMono(Stock.class)
              .block();
        case "jpa":
          return inJpa(words[1]);
        case "mybatis":
          return "table".equals(words[1])
              ? mybatis.inMissingTable()
              : mybatis.add(9, mailFor(words[1]));
        case "bug":
          throw new IllegalStateException("a bug");
        default:
          throw new IllegalArgumentException("a rejection");
      }
    }

    private Object inJpa(String action) {
      switch (action) {
        case "first":
          return jpa.save(new Member(1, "ann"));
        case "table":
          return jpa.inMissingTable();
        case "missing":
          return jpa.mailOf(404);
        default:
          return jpa.save(new Member(2, mailFor(action)));
      }
    }

    private static String mailFor(String action) {
      return "duplicate".equals(action) ? "ann" : null;
    }

    @GetMapping("/later/{action}")
    Mono<Object> later(@PathVariable("action") String action) {
      return Mono.fromCallable(() -> now(action)).subscribeOn(Schedulers.boundedElastic());
    }

    /** The type of a field has changed, or the response has a status. */
    @GetMapping("/callee/{answer}")
    ResponseEntity<String> callee(@PathVariable("answer") String answer) {
      return ResponseEntity.status(answer.matches("\\d+") ? Integer.parseInt(answer) : 200)
          .contentType("html".equals(answer) ? MediaType.TEXT_HTML : MediaType.APPLICATION_JSON)
          .body("{\"count\": \"many\"}");
    }

    @GetMapping("/page")
    String page(@RequestParam(name = "number", required = false) int number) {
      return "ok";
    }

    @GetMapping("/form")
    String form(Stock stock) {
      return "ok";
    }

    @PostMapping("/body")
    String body(@RequestBody Stock stock) {
      return "ok";
    }

    @GetMapping("/large")
    List<Map<String, String>> large() throws InterruptedException {
      Thread.sleep(300);
      return Collections.nCopies(300_000, Collections.singletonMap("mail", "ann@example.org"));
    }
  }

  @RestControllerAdvice
  static class Errors {
    @ExceptionHandler(Exception.class)
    Map<String, String> any(Exception thrown) {
      return Collections.singletonMap("thrown", thrown.getClass().getSimpleName());
    }
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Origins.class, arguments);
  }
}
