package io.ssgovern.spring.sentinel;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.Fixture;
import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.settings.LegacySettings;
import io.ssgovern.spring.settings.SettingWarnings;
import io.ssgovern.spring.settings.Settings;
import java.util.Map;
import java.util.Properties;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** The settings that the starter derives. The tests' class path is that of a gateway. */
class AutoSetupTest extends Fixture {
  private static final String NACOS = "spring.cloud.nacos.discovery.";
  private static final String SOURCES = "spring.cloud.sentinel.datasource.";
  private static final String FLOW = SOURCES + "ssgovern-flow.nacos.";
  private static final String DASHBOARD = "spring.cloud.sentinel.transport.dashboard";
  private static final String NACOS_TLS = SentinelLogin.TLS + "enable";

  @Test
  void oldSettingsAreAdoptedUnlessTheyHaveSuccessors() {
    start(
        NACOS + "group",
        "shop",
        NACOS + "namespace",
        "public",
        NACOS + "weight",
        "0.5",
        NACOS + "clusterName",
        "old",
        "ssgovern.zone",
        "new",
        NACOS + "metadata.teamName",
        "a",
        NACOS + "metadata.lane",
        "old",
        "ssgovern.metadata.lane",
        "new",
        NACOS + "enabled",
        false);
    SsGovernProperties settings = context.getBean(SsGovernProperties.class);
    assertEquals("default/shop", settings.namespace() + "/" + settings.group());
    assertEquals(50, settings.weight());
    assertEquals("new", settings.zone());
    assertEquals(Json.object("teamName", "a", "lane", "new"), settings.metadata());
    assertEquals("[]", SettingWarnings.warnings(context.getEnvironment()).toString());
    assertFalse(LegacySettings.warnings(context).toString().contains("group"));
  }

  @Test
  void withAutoSetupOffNothingChanges() {
    start(Settings.AUTO_SETUP, false, NACOS + "group", "shop");
    SsGovernProperties settings = context.getBean(SsGovernProperties.class);
    assertEquals("default", settings.group());
  }

  @ParameterizedTest
  @CsvSource({"${ssgovern.token},false", "another,"})
  void endpointThatWouldShowTheTokenIsOff(String password, String expected) {
    start("ssgovern.token", "secret", "spring.cloud.nacos.password", password);
    String endpoints = "management.endpoint.";
    assertEquals(expected, context.getEnvironment().getProperty(endpoints + "nacosconfig.enabled"));
    assertNull(context.getEnvironment().getProperty(endpoints + "sentinel.enabled"));
  }

  @ParameterizedTest
  @CsvSource({
    "nacos://127.0.0.1,nacos://127.0.0.1?namespace=public",
    "nacos://127.0.0.1?backup=b,nacos://127.0.0.1?backup=b&namespace=public",
    "nacos://127.0.0.1?namespace=prod,nacos://127.0.0.1?namespace=prod",
    "nacos://u:p@127.0.0.1:8848,nacos://u:p@127.0.0.1:8848?namespace=public",
    "nacos://old-nacos:8848,nacos://old-nacos:8848",
    "zookeeper://a,zookeeper://a"
  })
  void dubbosGroupDoesNotBecomeItsNamespace(String given, String expected) {
    start("dubbo.registry.group", "shop", "dubbo.registry.address", given);
    assertEquals(expected, context.getEnvironment().getProperty("dubbo.registry.address"));
  }

  @ParameterizedTest
  @CsvSource({"node:18848,node:18848", "old-nacos:18848,node:8848"})
  void sentinelSendsTheTokenOnlyToNodes(String ofConfiguration, String expected) {
    SentinelSetup setup = setup("spring.cloud.nacos.server-addr", ofConfiguration);
    Map<String, Object> derived = setup.derived;
    assertEquals(expected, derived.get(FLOW + "server-addr"));
    assertEquals("secret", setup.login.client.get("password"));
    assertFalse(derived.containsValue("secret"));
    assertEquals("web-flow-rules", derived.get(FLOW + "data-id"));
    assertEquals("node:8858", derived.get(DASHBOARD));
  }

  @Test
  void sentinelKnowsItsNameAndDashboardBeforeAnyBeanExists() {
    setup().addTo(context);
    String dashboard = System.clearProperty("csp.sentinel.dashboard.server");
    assertEquals("web", System.clearProperty("project.name"));
    assertEquals("node:8858", dashboard);
  }

  @Test
  void explicitSourcesAndDashboardsStay() {
    Map<String, Object> derived = setup(SOURCES + "a.file.ruleType", "FLOW", DASHBOARD, "").derived;
    assertNull(derived.get(FLOW + "data-id"));
    assertNull(derived.get(DASHBOARD));
    assertTrue(derived.containsValue("web-gw-flow"));
  }

  @Test
  void withTlsTheTokenIsNeverSentInClear() {
    SentinelSetup plain = setup("ssgovern.tls-ca", "ca.pem");
    assertFalse(plain.login.client.containsValue("secret"));
    assertEquals(1, plain.warnings.size());
    Properties client = setup("ssgovern.tls-ca", "ca.pem", NACOS_TLS, true).login.client;
    assertNull(client.get("password"));
    assertEquals("secret", client.get("accessKey"));
    assertEquals("true", client.get(NACOS_TLS));
  }

  @ParameterizedTest
  @CsvSource({
    "ssgovern.tls-ca,/ca.pem,file:/ca.pem",
    "ssgovern.ssl-bundle,myNodes,file:/bundle.pem",
    "ssgovern.ssl-bundle,keyStore,",
    SentinelLogin.CA + ",file:own.pem,file:own.pem",
    "other,,"
  })
  void onlyClientThatVerifiesGetsTheToken(String name, String value, String authority) {
    SentinelSetup setup =
        setup(
            name,
            value,
            "ssgovern.server",
            "https://node",
            "spring.ssl.bundle.pem.myNodes.truststore.certificate",
            "file:/bundle.pem",
            NACOS_TLS,
            true,
            SentinelLogin.TLS + "trustAll",
            true);
    Properties client = setup.login.client;
    assertEquals(authority, client.get(SentinelLogin.CA));
    assertEquals(authority != null, "false".equals(client.get(SentinelLogin.TLS + "trustAll")));
    assertEquals(authority != null, client.containsValue("secret"));
    assertEquals(authority == null, setup.warnings.toString().contains("gets no token"));
  }

  @ParameterizedTest
  @CsvSource({"db,false", "'db,sentinel',"})
  void sentinelsHealthIndicatorIsOffUnlessGroupNamesIt(String members, String expected) {
    SentinelSetup setup = setup("management.endpoint.health.group.deep.include", members);
    assertEquals(expected, setup.derived.get("management.health.sentinel.enabled"));
  }

  @ParameterizedTest
  @CsvSource({"403,true", "404,false"})
  void missingRightIsReported(int status, boolean isReported) {
    failures.put("GET web-", status);
    start();
    SentinelSetup setup = setup();
    setup.checkRights(context.getBean(Nodes.class));
    assertEquals(isReported, setup.warnings.toString().contains("SENTINEL_GROUP/web-*"));
  }

  private static SentinelSetup setup(Object... properties) {
    Map<String, Object> all =
        Json.object(
            "ssgovern.server", "node", "ssgovern.token", "secret", "ssgovern.service", "web");
    all.putAll(Json.object(properties));
    StandardEnvironment environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("test", all));
    return new SentinelSetup(environment, name -> !name.contains("resilience4j"));
  }
}
