package io.ssgovern.spring.nodes;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** The settings and variables that lead to the nodes. */
@Timeout(120)
class ConnectionTest {
  private final List<String> seen = new CopyOnWriteArrayList<>();
  private final Set<String> valid = ConcurrentHashMap.newKeySet();
  private StandardEnvironment environment;
  private SsGovernProperties settings;
  private HttpServer node;
  @TempDir Path folder;

  private Servers given(Object... properties) {
    environment = new StandardEnvironment();
    environment.getPropertySources().remove("systemEnvironment");
    environment
        .getPropertySources()
        .addFirst(new MapPropertySource("given", Json.object(properties)));
    settings = Binder.get(environment).bindOrCreate("ssgovern", SsGovernProperties.class);
    return new Servers(settings, environment);
  }

  /** Starts a node without TLS, and returns its native port as the variable has it. */
  private String listen() throws IOException {
    node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext(
        "/",
        exchange -> {
          String token = String.valueOf(exchange.getRequestHeaders().getFirst("authorization"));
          seen.add(token.replace("Bearer ", ""));
          exchange.sendResponseHeaders(valid.contains(token.replace("Bearer ", "")) ? 200 : 401, 2);
          exchange.getResponseBody().write(new byte[] {'{', '}'});
          exchange.close();
        });
    node.start();
    return "127.0.0.1:" + (node.getAddress().getPort() - 1);
  }

  @AfterEach
  void stop() {
    if (node != null) {
      node.stop(0);
    }
  }

  private String tokenOfRequest(Nodes nodes) {
    try {
      nodes.send("GET", "services", null, null, Duration.ZERO);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
    return seen.get(seen.size() - 1);
  }

  private String written(String token) throws IOException {
    return Files.write(folder.resolve("token"), token.getBytes(StandardCharsets.UTF_8)).toString();
  }

  @ParameterizedTest
  @CsvSource({
    "other,x,'[http://a:7421, http://b:7431, http://[::1]:7421]'",
    "ssgovern.server,c,[http://c:7421]",
    "SS_GOVERN_TLS_CA,ca.pem,'[https://a:7421, https://b:7431, https://[::1]:7421]'",
    "SS_GOVERN_TLS,true,'[https://a:7421, https://b:7431, https://[::1]:7421]'",
    "SS_GOVERN_TLS,0,'[http://a:7421, http://b:7431, http://[::1]:7421]'"
  })
  void variablesApplyWhereNoSettingDoes(String name, String value, String expected) {
    assertEquals(
        expected, given("SS_GOVERN_SERVER", "a, b:7430,[::1]", name, value).urls.toString());
  }

  @Test
  void explicitTlsSettingsWin() {
    assertEquals("own", given("SS_GOVERN_TLS_CA", "a", "ssgovern.tls-ca", "own").authority);
    assertEquals("a", given("SS_GOVERN_TLS_CA", "a", "ssgovern.tls-ca", "").authority);
    assertEquals("", given("SS_GOVERN_TLS_CA", "a", "ssgovern.ssl-bundle", "own").authority);
    assertEquals("", given("SS_GOVERN_TLS_CA", "a", "ssgovern.server", "http://a:1").authority);
  }

  @Test
  void unusableAuthorityIsBlamedOnItsVariable() {
    Servers servers = given("SS_GOVERN_TLS_CA", folder.resolve("absent.pem").toString());
    Exception error =
        assertThrows(IllegalArgumentException.class, () -> Tls.of(settings, servers, null));
    assertTrue(error.getMessage().startsWith("SS_GOVERN_TLS_CA: cannot use"));
  }

  @Test
  void nodeWithoutTlsNeverSeesTheToken() throws IOException {
    Servers servers = given("SS_GOVERN_SERVER", listen(), "SS_GOVERN_TLS", "1");
    Nodes nodes = new Nodes(servers, "n", new Token("test", "ssg_1"), null);
    Exception error = assertThrows(UncheckedIOException.class, () -> tokenOfRequest(nodes));
    assertTrue(error.getMessage().contains("TLS is on because of SS_GOVERN_TLS"));
    assertEquals(Collections.emptyList(), seen);
  }

  @Test
  void unusableSettingsAreNamedWithoutTheToken() throws IOException {
    assertThrows(IllegalArgumentException.class, () -> given("ssgovern.server", "ftp://a"));
    for (String file : Arrays.asList(written("ssg_1\n2"), folder.resolve("absent").toString())) {
      given("SS_GOVERN_TOKEN_FILE", file);
      String error =
          assertThrows(IllegalArgumentException.class, () -> Token.of(settings, environment))
              .getMessage();
      assertTrue(error.startsWith("SS_GOVERN_TOKEN_FILE=") && !error.contains("ssg_1"), error);
    }
  }

  @Test
  void exportedTokenHidesTheFileWithWarning() throws IOException {
    given("SS_GOVERN_TOKEN", "exported", "SS_GOVERN_TOKEN_FILE", written("filed"));
    assertEquals("exported", Token.of(settings, environment).current());
    assertTrue(Token.warning(settings, environment).contains("is ignored"));
    given("ssgovern.token", "own", "SS_GOVERN_TOKEN", "exported");
    assertEquals("own", Token.of(settings, environment).current());
  }

  @Test
  void replacedTokenFileIsUsedUnlessTheNodesRejectIt() throws Exception {
    Collections.addAll(valid, "first", "second");
    Servers servers =
        given("SS_GOVERN_SERVER", listen(), "SS_GOVERN_TOKEN_FILE", written("first\n"));
    Nodes nodes = new Nodes(servers, "n", Token.of(settings, environment), null);
    assertEquals("first", tokenOfRequest(nodes));
    written("second");
    Fixture.waitUntil(() -> "second".equals(tokenOfRequest(nodes)));
    valid.remove("first");
    written("mistyped");
    Fixture.waitUntil(() -> "second".equals(tokenOfRequest(nodes)) && seen.contains("mistyped"));
  }
}
