package probe;

import feign.FeignException;
import feign.codec.ErrorDecoder;
import java.io.IOException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FallbackFactory;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;

/** Adds event streams to {@link Origins}, and Feign clients by which it calls itself. */
@RestController
@EnableFeignClients(clients = {OriginsInServlets.Plain.class, OriginsInServlets.WithFallback.class})
@Import(OriginsInServlets.Spare.class)
public class OriginsInServlets {
  public static class Teapot extends Exception {}

  static class Decoding {
    @Bean
    ErrorDecoder errors() {
      return (method, response) ->
          response.status() == 418 ? new Teapot() : FeignException.errorStatus(method, response);
    }
  }

  @FeignClient(
      name = "${spring.application.name}",
      contextId = "plain",
      configuration = Decoding.class)
  public interface Plain {
    @GetMapping("/callee/{answer}")
    Origins.Stock stock(@PathVariable("answer") String answer) throws Teapot;

    @GetMapping("/now/{action}")
    String act(@PathVariable("action") String action);
  }

  @FeignClient(
      name = "${spring.application.name}",
      contextId = "spared",
      configuration = Decoding.class,
      fallbackFactory = Spare.class)
  public interface WithFallback {
    @GetMapping("/{kind}/{action}")
    String get(@PathVariable("kind") String kind, @PathVariable("action") String action)
        throws Teapot;
  }

  public static class Spare implements FallbackFactory<WithFallback> {
    @Override
    public WithFallback create(Throwable cause) {
      return (kind, action) -> {
        if (cause instanceof Teapot) {
          throw (Teapot) cause;
        }
        FeignException failure = (FeignException) cause;
        return "spare " + failure.status() + " " + failure.contentUTF8();
      };
    }
  }

  @Autowired Plain plain;
  @Autowired WithFallback spared;

  @GetMapping("/feign/{answer}")
  Origins.Stock stock(@PathVariable("answer") String answer) throws Teapot {
    return plain.stock(answer);
  }

  @GetMapping("/plain/{action}")
  String plain(@PathVariable("action") String action) {
    return plain.act(action);
  }

  @GetMapping("/spared/{kind}/{action}")
  String spared(@PathVariable("kind") String kind, @PathVariable("action") String action)
      throws Teapot {
    return spared.get(kind, action);
  }

  @GetMapping("/events")
  SseEmitter events() throws IOException {
    SseEmitter stream = new SseEmitter(300L);
    stream.send("hello");
    return stream;
  }
}
