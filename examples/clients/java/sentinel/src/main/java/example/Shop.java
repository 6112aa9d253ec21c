package example;

import com.alibaba.csp.sentinel.Entry;
import com.alibaba.csp.sentinel.EntryType;
import com.alibaba.csp.sentinel.SphU;
import com.alibaba.csp.sentinel.Tracer;
import com.alibaba.csp.sentinel.adapter.spring.webmvc_v6x.callback.RequestOriginParser;
import com.alibaba.csp.sentinel.slots.block.BlockException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** A service that obeys ss-govern's rules through Sentinel's Nacos data source. */
@SpringBootApplication
@RestController
public class Shop {
    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    /** Lets limits match by `caller`. */
    @Bean
    static RequestOriginParser caller() {
        return request -> request.getHeader("ssg-caller");
    }

    /** Every route is a resource, so limits on a path or on the whole service need no code. */
    @GetMapping({"/orders", "/orders/{id}"})
    String orders(@RequestParam(defaultValue = "0") int ms) throws InterruptedException {
        Thread.sleep(Math.min(ms, 5000));
        return "orders";
    }

    /** A limit with `by` has its own resource, whose argument is the key. */
    @GetMapping("/search")
    ResponseEntity<String> search(@RequestHeader(name = "x-user", defaultValue = "") String user) {
        try {
            SphU.entry("/search by header:x-user", EntryType.OUT, 1, user).exit(1, user);
            return ResponseEntity.ok("results");
        } catch (BlockException blocked) {
            return ResponseEntity.status(429).body("slow down");
        }
    }

    /** A call to another service is a resource of that name, for its breakers and switches. */
    @GetMapping("/pay")
    String pay(@RequestParam(defaultValue = "false") boolean fail) {
        try (Entry call = SphU.entry("payments")) {
            if (fail) {
                Tracer.traceEntry(new IllegalStateException("payments failed"), call);
                return "failed";
            }
            return "paid";
        } catch (BlockException blocked) {
            return "fallback";
        }
    }
}
