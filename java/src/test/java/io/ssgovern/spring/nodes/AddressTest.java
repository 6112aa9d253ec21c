package io.ssgovern.spring.nodes;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import io.ssgovern.spring.FakeNode;
import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.FutureTask;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** Three nodes behind one name. Only Linux has several loopback addresses by default. */
@Timeout(120)
@EnabledOnOs(OS.LINUX)
class AddressTest {
  /** The JDK looks the URL's name up before it connects, so the name must be a local one. */
  private static final String NAME = "localhost";

  private static SSLContext right;
  private static SSLContext onlyForAddresses;

  private final List<FakeNode> cluster = new ArrayList<>();
  private List<String> resolved = Arrays.asList("127.0.0.2", "127.0.0.3", "127.0.0.4");

  @BeforeAll
  static void issue(@TempDir Path folder) throws Exception {
    right = selfSigned(folder.resolve("right"), "dns:" + NAME);
    onlyForAddresses =
        selfSigned(folder.resolve("wrong"), "dns:other,ip:127.0.0.2,ip:127.0.0.3,ip:127.0.0.4");
  }

  private static SSLContext selfSigned(Path file, String names) throws Exception {
    List<String> command = new ArrayList<>();
    command.add(System.getProperty("java.home") + "/bin/keytool");
    String options = "-genkeypair -keyalg EC -dname CN=node -storetype PKCS12 -storepass secret";
    Collections.addAll(command, options.split(" "));
    Collections.addAll(command, "-ext", "san=" + names, "-keystore", file.toString());
    assertEquals(0, new ProcessBuilder(command).start().waitFor());
    KeyStore store = KeyStore.getInstance("PKCS12");
    try (InputStream in = Files.newInputStream(file)) {
      store.load(in, "secret".toCharArray());
    }
    KeyManagerFactory keys = KeyManagerFactory.getInstance("SunX509");
    keys.init(store, "secret".toCharArray());
    TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
    trust.init(store);
    SSLContext tls = SSLContext.getInstance("TLS");
    tls.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
    return tls;
  }

  private void listen(SSLContext tls) throws IOException {
    for (String host : resolved) {
      int port = cluster.isEmpty() ? 0 : cluster.get(0).port();
      if (tls == null) {
        cluster.add(new FakeNode(cluster.size() + 1, host, port));
      } else {
        HttpsServer server = HttpsServer.create(new InetSocketAddress(host, port), 0);
        server.setHttpsConfigurator(new HttpsConfigurator(tls));
        cluster.add(new FakeNode(cluster.size() + 1, server));
      }
    }
  }

  @AfterEach
  void stop() {
    cluster.forEach(FakeNode::close);
  }

  private Nodes client(SSLContext tls) {
    return client((tls == null ? "http://" : "https://") + NAME + ":" + cluster.get(0).port(), tls);
  }

  private Nodes client(String url, SSLContext tls) {
    StandardEnvironment environment = new StandardEnvironment();
    environment
        .getPropertySources()
        .addFirst(new MapPropertySource("given", Json.object("ssgovern.server", url)));
    SsGovernProperties settings =
        Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
    return new Nodes(
        new Servers(settings, environment), "n", new Token("", ""), tls, this::resolve);
  }

  private InetAddress[] resolve(String name) throws UnknownHostException {
    List<InetAddress> found = new ArrayList<>();
    for (String address : resolved) {
      found.add(InetAddress.getByName(address));
    }
    return found.toArray(new InetAddress[0]);
  }

  /** Returns the index of the node that has answered a request. */
  private int ask(Nodes nodes) throws IOException {
    cluster.forEach(member -> member.requests.clear());
    nodes.send("GET", "services", null, null, Duration.ZERO);
    for (FakeNode member : cluster) {
      if (!member.requests.isEmpty() && member.failures.isEmpty()) {
        return cluster.indexOf(member);
      }
    }
    throw new AssertionError("no node has the request");
  }

  @ParameterizedTest
  @CsvSource({"0, false", "2000, true"})
  void handshakeThatIsClosedAfterWaitingMeansOverload(long waitMs, boolean isOverload)
      throws Exception {
    try (ServerSocket port = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
      FutureTask<Void> turningAway =
          new FutureTask<>(
              () -> {
                try (Socket client = port.accept()) {
                  assertTrue(client.getInputStream().read(new byte[1 << 16]) > 0);
                  Thread.sleep(waitMs);
                }
                return null;
              });
      new Thread(turningAway).start();
      resolved = Collections.singletonList("127.0.0.1");
      Nodes nodes = client("https://" + NAME + ":" + port.getLocalPort(), right);
      Address node = nodes.next(Collections.emptySet());
      IOException failure =
          assertThrows(
              IOException.class,
              () -> nodes.sendTo(node, "GET", "services", null, null, Duration.ZERO));
      turningAway.get();
      assertEquals(isOverload, failure instanceof Nodes.OverloadedException, failure.toString());
    }
  }

  @ParameterizedTest
  @CsvSource({"false", "true"})
  void clientsSpreadOverAllAddressesUnderTheConfiguredName(boolean hasTls) throws IOException {
    SSLContext tls = hasTls ? right : null;
    listen(tls);
    while (cluster.stream().anyMatch(member -> member.hostHeader.isEmpty())) {
      Nodes nodes = client(tls);
      assertEquals(ask(nodes), ask(nodes));
    }
    cluster.forEach(member -> assertEquals(NAME + ":" + member.port(), member.hostHeader));
  }

  @ParameterizedTest
  @CsvSource({"false", "true"})
  void chosenAddressKeepsItsConnection(boolean hasTls) throws IOException {
    SSLContext tls = hasTls ? right : null;
    listen(tls);
    Nodes nodes = client(tls);
    FakeNode chosen = cluster.get(ask(nodes));
    for (int sent = 0; sent < 8; sent++) {
      nodes.send("POST", "following/g/items", Json.object(), null, Duration.ZERO);
    }
    assertEquals(1, chosen.polls("items").stream().map(poll -> poll.clientPort).distinct().count());
  }

  @Test
  void certificateMustHaveTheNameAndNotTheAddress() throws IOException {
    listen(onlyForAddresses);
    Exception error = assertThrows(IOException.class, () -> ask(client(onlyForAddresses)));
    assertTrue(error.getCause() instanceof SSLHandshakeException, error.toString());
    assertTrue(error.getMessage().contains("matching " + NAME), error.toString());
  }

  @Test
  void clientsOfOneFailedNodeReachBothOthers() throws IOException {
    listen(null);
    boolean[] isReached = new boolean[3];
    while (!(isReached[1] && isReached[2])) {
      cluster.get(0).failures.clear();
      Nodes nodes = client(null);
      if (ask(nodes) == 0) {
        cluster.get(0).failures.put("", 503);
        isReached[ask(nodes)] = true;
      }
    }
    assertFalse(isReached[0]);
  }

  @Test
  void nameIsResolvedAgainAfterFailure() throws IOException {
    listen(null);
    resolved = Arrays.asList("127.0.0.2", "127.0.0.3");
    Nodes nodes = client(null);
    ask(nodes);
    resolved = Arrays.asList("127.0.0.2", "127.0.0.3", "127.0.0.4");
    cluster.get(0).close();
    cluster.get(1).close();
    assertEquals(2, ask(nodes));
  }

  @Test
  void lateRenewalAvoidsThePollsNodeAndDoesNotMoveThePoll() throws IOException {
    listen(null);
    Nodes nodes = client(null);
    int polled = ask(nodes);
    nodes.sendElsewhere("PUT", "lease", "ssl_1");
    assertEquals(1, cluster.get(polled).requests.size());
    assertEquals(2, cluster.stream().mapToInt(member -> member.requests.size()).sum());
    assertEquals(polled, ask(nodes));
  }
}
