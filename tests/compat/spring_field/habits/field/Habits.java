package field;

import com.alibaba.druid.pool.DruidDataSource;
import com.alibaba.ttl.TransmittableThreadLocal;
import com.alibaba.ttl.threadpool.TtlExecutors;
import feign.RequestInterceptor;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.security.Principal;
import java.util.Collections;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import org.apache.ibatis.annotations.Mapper;
import org.apache.ibatis.annotations.Select;
import org.quartz.Job;
import org.quartz.JobBuilder;
import org.quartz.JobDetail;
import org.quartz.JobExecutionContext;
import org.quartz.Trigger;
import org.quartz.TriggerBuilder;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** The libraries and habits that many public Spring Cloud systems have, added to the shop. */
@Configuration
@EnableScheduling
public class Habits {
  private static final CountDownLatch JOBS = new CountDownLatch(2);
  private static final TransmittableThreadLocal<String> TENANT = new TransmittableThreadLocal<>();

  @Bean
  @ConfigurationProperties("database")
  DruidDataSource dataSource() {
    return new DruidDataSource();
  }

  @Bean
  SecurityFilterChain security(HttpSecurity http) throws Exception {
    return http.csrf(each -> each.disable())
        .httpBasic(Customizer.withDefaults())
        .authorizeHttpRequests(
            all ->
                all.requestMatchers((HttpServletRequest each) -> each.getRequestURI().equals("/me"))
                    .authenticated()
                    .anyRequest()
                    .permitAll())
        .build();
  }

  @Bean
  Filter tenants() {
    return (request, response, chain) ->
        chain.doFilter(
            new HttpServletRequestWrapper((HttpServletRequest) request) {
              @Override
              public String getHeader(String name) {
                return "x-tenant".equals(name) ? "acme" : super.getHeader(name);
              }
            },
            response);
  }

  /** Copies every header of the request that is being served. */
  @Bean
  RequestInterceptor forwarding() {
    return call -> {
      Object served = RequestContextHolder.getRequestAttributes();
      if (served != null) {
        HttpServletRequest request = ((ServletRequestAttributes) served).getRequest();
        for (String name : Collections.list(request.getHeaderNames())) {
          if (!name.matches("(?i)content-length|host")) {
            call.header(name, request.getHeader(name));
          }
        }
      }
    };
  }

  @Bean
  JobDetail job() {
    return JobBuilder.newJob(Once.class).withIdentity("once").storeDurably().build();
  }

  @Bean
  Trigger trigger() {
    return TriggerBuilder.newTrigger().forJob("once").startNow().build();
  }

  @Scheduled(fixedDelay = 86_400_000)
  void daily() {
    JOBS.countDown();
  }

  public static class Once implements Job {
    @Override
    public void execute(JobExecutionContext context) {
      JOBS.countDown();
    }
  }

  @Mapper
  public interface Sums {
    @Select("select 40 + 2")
    int sum();
  }

  @RestController
  static class Work {
    private final Executor pool =
        TtlExecutors.getTtlExecutor(
            Executors.newFixedThreadPool(
                1,
                task -> {
                  Thread thread = new Thread(task);
                  thread.setDaemon(true);
                  return thread;
                }));

    @Autowired Sums sums;
    @Autowired StringRedisTemplate redis;
    @Autowired Shop.Flaky flaky;

    @GetMapping("/me")
    String me(Principal user) {
      return user.getName();
    }

    @PostMapping("/stored")
    String stored(@RequestBody String text) {
      redis.opsForValue().set("text", text);
      return redis.opsForValue().get("text") + " " + sums.sum();
    }

    @GetMapping("/later")
    CompletableFuture<String> later(HttpServletRequest request) {
      TENANT.set(request.getHeader("x-tenant"));
      return CompletableFuture.supplyAsync(() -> TENANT.get() + " " + flaky.get("200"), pool);
    }

    @GetMapping("/jobs")
    String jobs(@RequestHeader(name = "x-edge", defaultValue = "") String edge)
        throws InterruptedException {
      JOBS.await();
      return "done " + edge;
    }
  }
}
