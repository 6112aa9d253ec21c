package io.ssgovern.spring.clients;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import io.ssgovern.spring.FakeNode;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.SsGovernAutoConfiguration;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.settings.Libraries;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import okhttp3.OkHttpClient;
import org.eclipse.jetty.client.HttpClient;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.cloud.loadbalancer.config.BlockingLoadBalancerClientAutoConfiguration;
import org.springframework.cloud.loadbalancer.config.LoadBalancerAutoConfiguration;
import org.springframework.context.ApplicationContext;
import org.springframework.http.client.BufferingClientHttpRequestFactory;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.HttpComponentsClientHttpRequestFactory;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.http.client.JettyClientHttpRequestFactory;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.util.ClassUtils;
import org.springframework.web.client.ResourceAccessException;
import org.springframework.web.client.RestClientException;
import org.springframework.web.client.RestTemplate;

/** A rule's timeout means the same with each request factory, or the node learns the exception. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class FactoryTimeoutsTest {
  /** The runner of Boot 2 would give two of them the same name. */
  @ImportAutoConfiguration({
    SsGovernAutoConfiguration.class,
    LoadBalancerAutoConfiguration.class,
    BlockingLoadBalancerClientAutoConfiguration.class,
    org.springframework.cloud.client.loadbalancer.LoadBalancerAutoConfiguration.class
  })
  static class Automatic {}

  private static final int TIMEOUT_MS = 250;
  private static final String SLOW_BODY = "..........";

  private final FakeNode node = new FakeNode(1, "127.0.0.1", 0);
  private final ExecutorService threads = Daemons.pool("orders");
  private final AtomicInteger abandoned = new AtomicInteger();
  private final ApplicationContextRunner application =
      new ApplicationContextRunner()
          .withUserConfiguration(Automatic.class)
          .withPropertyValues(
              "ssgovern.server=127.0.0.1:" + node.port(),
              "ssgovern.cache-dir=",
              "ssgovern.report.enabled=false",
              "spring.application.name=web");
  private ServerSocket orders;

  @BeforeEach
  void listen() throws IOException {
    orders = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    threads.submit(
        () -> {
          while (true) {
            Socket accepted = orders.accept();
            threads.submit(() -> serve(accepted));
          }
        });
  }

  @AfterEach
  void stop() throws IOException {
    orders.close();
    threads.shutdownNow();
    node.close();
  }

  /** Answers {@code /slow} with a body that outlasts the timeout, and {@code /hang} never. */
  private Void serve(Socket accepted) throws IOException, InterruptedException {
    try (Socket socket = accepted) {
      BufferedReader in =
          new BufferedReader(
              new InputStreamReader(socket.getInputStream(), StandardCharsets.US_ASCII));
      if (in.readLine().contains("/hang")) {
        try {
          in.skip(Long.MAX_VALUE);
        } finally {
          abandoned.incrementAndGet();
        }
        return null;
      }
      for (String header = in.readLine(); !header.isEmpty(); ) {
        header = in.readLine();
      }
      OutputStream out = socket.getOutputStream();
      String head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 10\r\n\r\n";
      out.write(head.getBytes(StandardCharsets.US_ASCII));
      for (char character : SLOW_BODY.toCharArray()) {
        out.write(character);
        Thread.sleep(2 * TIMEOUT_MS / SLOW_BODY.length());
      }
      return null;
    }
  }

  /** Returns a factory whose own timeouts cannot end a call before the test's does. */
  @SuppressWarnings({"deprecation", "removal"})
  private static ClientHttpRequestFactory factoryOf(String library) {
    switch (library) {
      case "Simple":
        return new SimpleClientHttpRequestFactory();
      case "WrappedSubclass":
        return new BufferingClientHttpRequestFactory(new SimpleClientHttpRequestFactory() {});
      case "OkHttp":
        return new org.springframework.http.client.OkHttp3ClientHttpRequestFactory(
            new OkHttpClient.Builder().readTimeout(Duration.ZERO).build());
      default:
        assumeTrue(ClassUtils.isPresent(Libraries.SPRING_6, null));
    }
    if ("Jetty".equals(library)) {
      HttpClient client = new HttpClient();
      client.setIdleTimeout(0);
      JettyClientHttpRequestFactory jetty = new JettyClientHttpRequestFactory(client);
      jetty.setReadTimeout(Duration.ofHours(1));
      return jetty;
    }
    return "Jdk".equals(library)
        ? new JdkClientHttpRequestFactory()
        : new HttpComponentsClientHttpRequestFactory();
  }

  /** Returns a client of the service {@code orders}, once its rule has arrived. */
  private RestTemplate clientOf(ApplicationContext context, ClientHttpRequestFactory factory)
      throws InterruptedException {
    Follower follower = context.getBean(Follower.class);
    follower.follow("orders").awaitReady();
    Object call = Json.object("hash", "", "timeout_ms", TIMEOUT_MS);
    Map<String, Object> service = Json.object("service", "orders", "own", false, "tag", "scripted");
    service.put("instances", Arrays.asList(FakeNode.instance("a", orders.getLocalPort())));
    service.put("rules", Json.object("calls", Arrays.asList(call)));
    node.script.add(Json.object("services", Collections.singletonList(service)));
    Fixture.waitUntil(() -> !follower.follow("orders").now().instances.isEmpty());
    ClientHttpRequestInterceptor other = (request, body, next) -> next.execute(request, body);
    RestTemplate client = new RestTemplate(factory);
    client.setInterceptors(
        Arrays.asList(other, context.getBean(LoadBalancerInterceptor.class), other));
    return client;
  }

  /** Repeats the call, because on a busy machine even the response's headers can be too late. */
  private static String slowBody(RestTemplate client) throws InterruptedException {
    while (true) {
      try {
        return client.getForObject("http://orders/slow", String.class);
      } catch (RestClientException late) {
        Thread.sleep(TIMEOUT_MS);
      }
    }
  }

  private Stream<String> lacks() {
    return node.features().stream().filter(feature -> feature.startsWith("no-timeouts:"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"Simple", "WrappedSubclass", "Apache", "Jdk", "OkHttp", "Jetty"})
  void timeoutEndsTheWaitAndTheConnectionButNoBody(String library) throws Exception {
    ClientHttpRequestFactory factory = factoryOf(library);
    application.run(
        context -> {
          RestTemplate client = clientOf(context, factory);
          assertEquals(SLOW_BODY, slowBody(client));
          // A call that is cut before it has connected leaves nothing to close.
          while (abandoned.get() == 0) {
            Exception late =
                assertThrows(
                    ResourceAccessException.class,
                    () -> client.getForObject("http://orders/hang", String.class));
            assertTrue(late.getMessage().contains("no response from orders"), late.toString());
            assertFalse(Thread.currentThread().isInterrupted());
            node.awaitPolls("all", 2);
          }
          assertEquals(0, lacks().count());
        });
    if (factory instanceof DisposableBean) {
      ((DisposableBean) factory).destroy();
    }
  }

  @Test
  void factoryThatCreatesItsOwnRequestsIsReported() {
    application.run(
        context -> {
          slowBody(clientOf(context, new SimpleClientHttpRequestFactory()::createRequest));
          Fixture.waitUntil(() -> lacks().anyMatch("no-timeouts:RestTemplate/RestClient"::equals));
        });
  }
}
