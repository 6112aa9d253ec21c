package io.ssgovern.spring.config;

import static java.util.Collections.singleton;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeFalse;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.ssgovern.spring.ItemChangedEvent;
import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.AutoConfigurationPackages;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.env.RandomValuePropertySource;
import org.springframework.boot.logging.LogLevel;
import org.springframework.boot.logging.LoggingSystem;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.context.ApplicationListener;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import org.springframework.util.Assert;
import org.springframework.util.StreamUtils;

/** Which items a start uses, and which versions a refresh accepts. Real nodes are in compat. */
class ImportTest {
  private static final String DOUBT = "it may need a restart to apply ";

  @TempDir Path cache;
  private final Map<String, Map<String, Object>> items = new HashMap<>();
  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();
  private volatile int status = 200;
  private HttpServer node;
  private StandardEnvironment environment;
  private ItemRefresher refresh;

  /** Its bean has a value that a copy lacks. */
  @ConfigurationProperties(prefix = "pool", ignoreUnknownFields = false)
  public static class Pool {
    private final String owner;
    private int size;
    private List<String> hosts = new ArrayList<>();

    public Pool() {
      this(null);
    }

    Pool(String owner) {
      this.owner = owner;
    }

    public void setSize(int size) {
      this.size = size;
    }

    public void setHosts(List<String> hosts) {
      this.hosts = hosts;
    }

    /** Fails in every copy. */
    public void setGuest(String guest) {
      if (owner == null) {
        throw new IllegalStateException("a guest needs an owner");
      }
    }
  }

  /** Spring creates it, so a copy has its defaults. */
  @ConfigurationProperties("flags")
  public static class Flags {
    private final Map<String, String> names = new TreeMap<>();
    private final Map<Long, List<String>> tenants = new TreeMap<>();
    private int maxWait = 5;

    public Map<Long, List<String>> getTenants() {
      return tenants;
    }

    public Map<String, String> getNames() {
      return names;
    }

    public int getMaxWait() {
      return maxWait;
    }

    public void setMaxWait(int maxWait) {
      this.maxWait = maxWait;
    }
  }

  /** Its value comes through the constructor, which Boot 2 would need an annotation for. */
  @ConfigurationProperties("frozen")
  public static class Frozen {
    public Frozen(String colour) {}
  }

  @EnableConfigurationProperties(Flags.class)
  static class Beans {
    @Bean
    Pool pool() {
      return new Pool("owner");
    }

    @Bean
    StringBuilder banner(@Value("${banner}") String text, @Value("${random.uuid}") String id) {
      return new StringBuilder(text);
    }
  }

  /** Its setters write static fields, as those of many applications do. */
  @ConfigurationProperties("upload")
  public static class Upload {
    static String path;
    static final List<String> SEEN = new ArrayList<>();

    public void setPath(String path) {
      Upload.path = path;
      SEEN.add(path);
    }

    public void setLimit(int limit) {}
  }

  /** Code sets its sender, and it has a list that readers may hold. */
  public static class Mail {
    private String sender;
    private List<String> hosts = new ArrayList<>();

    public void setSender(String sender) {
      this.sender = sender;
    }

    public List<String> getHosts() {
      return hosts;
    }

    public void setHosts(List<String> hosts) {
      this.hosts = hosts;
    }
  }

  @EnableConfigurationProperties(Upload.class)
  static class Habits {
    @Bean
    @ConfigurationProperties("mail")
    Mail mail() {
      Mail mail = new Mail();
      mail.setSender("by code");
      return mail;
    }

    @Bean
    @RefreshScope
    Runnable fragile(@Value("${breaks:false}") boolean breaks) {
      Assert.state(!breaks, "broken");
      return () -> {};
    }
  }

  @EnableConfigurationProperties(Frozen.class)
  static class WithFrozen {}

  /** It keeps its properties, so it can read them at each use. */
  static class Readers {
    final Flags flags;

    Readers(Flags flags) {
      this.flags = flags;
    }

    @Bean
    @ConfigurationProperties("library")
    CustomizableThreadFactory library() {
      return new CustomizableThreadFactory();
    }

    @Bean
    StringBuffer connections(Pool pool) {
      return new StringBuffer(pool.size);
    }

    @Bean
    @RefreshScope
    Runnable page(@Value("${page-title:} ${library.daemon:} ${spring.name:}") String text) {
      return text::length;
    }
  }

  @BeforeEach
  void listen() throws IOException {
    node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext("/", this::answer);
    node.start();
  }

  @AfterEach
  void stop() {
    context.close();
    node.stop(0);
  }

  private void answer(HttpExchange exchange) throws IOException {
    String body = StreamUtils.copyToString(exchange.getRequestBody(), StandardCharsets.UTF_8);
    List<Object> sent = new ArrayList<>();
    for (Json asked : Json.parse(body).get("items").list(json -> json)) {
      Map<String, Object> item = Json.object("name", asked.get("name"), "tag", "none");
      item.put("group", asked.get("group"));
      item.putAll(items.getOrDefault(asked.text("name"), new HashMap<>()));
      if (!item.get("tag").equals(asked.text("received"))) {
        sent.add(item);
      }
    }
    byte[] bytes = Json.write(Json.object("items", sent)).getBytes(StandardCharsets.UTF_8);
    exchange.sendResponseHeaders(status, bytes.length);
    exchange.getResponseBody().write(bytes);
    exchange.close();
  }

  private Map<String, Object> publish(String name, String content) {
    int version = items.containsKey(name) ? (int) items.get(name).get("version") + 1 : 1;
    items.put(name, Json.object("tag", "t" + version, "version", version, "content", content));
    return items.get(name);
  }

  private ImportedItems load(String imports, Object... properties) {
    prepare(imports, properties);
    new ItemLoader(0).load(environment);
    return ImportedItems.of(environment);
  }

  private void prepare(String imports, Object... properties) {
    Map<String, Object> all = Json.object(properties);
    Path file = cache.resolve("application.properties");
    assertDoesNotThrow(() -> Files.write(file, singleton("spring.config.import=" + imports)));
    all.put("spring.config.location", file.toUri().toString());
    all.put("ssgovern.server", "127.0.0.1:" + node.getAddress().getPort());
    all.put("ssgovern.cache-dir", cache.toString());
    environment = new StandardEnvironment();
    environment.getPropertySources().addFirst(new MapPropertySource("test", all));
    ConfigurationPropertySources.attach(environment);
    RandomValuePropertySource.addToEnvironment(environment);
    ConfigDataEnvironmentPostProcessor.applyTo(environment);
  }

  private String failure(String imports) {
    return assertThrows(RuntimeException.class, () -> load(imports)).getMessage();
  }

  private void cacheAndLoseTheNode(String imports) {
    status = 200;
    ImportedItems loaded = load(imports);
    loaded.poll.store(loaded.used);
    status = 503;
  }

  private Pool start(String content, Object... properties) {
    publish("a.yaml", content);
    final ImportedItems imports = load("ssgovern:a.yaml,optional:ssgovern:b.yaml", properties);
    context.setEnvironment(environment);
    context.register(
        Beans.class,
        RefreshAutoConfiguration.class,
        RebinderAutoConfiguration.class,
        ConfigurationPropertiesRebinderAutoConfiguration.class);
    AutoConfigurationPackages.register(context, "io.ssgovern.spring.config");
    context.refresh();
    refresh = new ItemRefresher(context, imports);
    return context.getBean(Pool.class);
  }

  private ItemPoll.Report refreshed() throws IOException {
    ImportedItems imports = ImportedItems.of(environment);
    Map<ItemImport, Item> used = imports.used;
    return refresh.apply(imports.poll.send(used, Duration.ZERO));
  }

  private ItemPoll.Report change(String content) throws IOException {
    publish("a.yaml", content);
    return refreshed();
  }

  private static void assertHas(String part, String text) {
    assertTrue(text.contains(part), text);
  }

  @Test
  void listenersGetTextsAndCanRejectThem() throws IOException {
    publish("r.json", "[1]");
    final ImportedItems imports =
        load("ssgovern:r.json?as=text,optional:ssgovern:ips?as=text&group=edge");
    List<String> seen = new ArrayList<>();
    ApplicationListener<ItemChangedEvent> listener =
        new ApplicationListener<ItemChangedEvent>() {
          @Override
          public void onApplicationEvent(ItemChangedEvent event) {
            seen.add(event.group() + "/" + event.name() + " " + event.version() + event.text());
            Assert.state(!event.text().contains("bad"), "the text is bad");
          }
        };
    context.setEnvironment(environment);
    context.addApplicationListener(listener);
    context.refresh();
    TextItems.publish(context, imports, new HashMap<>());
    assertEquals("[edge/ips 0, default/r.json 1[1]]", seen.toString());
    assertNull(environment.getProperty("document[0]"));
    seen.clear();
    refresh = new ItemRefresher(context, imports);
    publish("r.json", "[2]");
    assertEquals("", refreshed().rejection);
    publish("r.json", "bad");
    assertEquals(
        "a listener of ssgovern:r.json?as=text version 3 failed with IllegalStateException",
        refreshed().rejection);
    assertEquals(
        "[default/r.json 2[2], default/r.json 3bad, default/r.json 2[2]]", seen.toString());
    assertHas("ssgovern:ITEM?as=text", failure("ssgovern:r.json?as=json"));
  }

  @Test
  void laterImportsAndProfilesWin() {
    String[] weakestFirst = {"a.yaml", "b.yaml", "a-eu.yaml", "a-prod.yaml", "b-eu.yaml"};
    for (int index = 0; index < weakestFirst.length; index++) {
      String name = weakestFirst[index];
      publish(name, String.format("{k%d: %s, k%d: %s}", index, name, index + 1, name));
    }
    load("ssgovern:a.yaml,ssgovern:b.yaml", "spring.profiles.active", "eu,prod");
    for (int index = 0; index < weakestFirst.length; index++) {
      assertEquals(weakestFirst[index], environment.getProperty("k" + index));
    }
  }

  @Test
  void theStoredTypeCountsWithoutAnExtension() {
    publish("cart", "title=café").put("type", "properties");
    publish("cart-default", "{\"size\": 2}").put("type", "json");
    load("ssgovern:cart");
    assertEquals("café 2", environment.resolvePlaceholders("${title} ${size}"));
    items.get("cart").put("type", "text");
    assertHas("has the type text", failure("ssgovern:cart"));
  }

  @Test
  void whatWouldHaveNoEffectIsRefused() {
    Map<String, String> refused = new LinkedHashMap<>();
    refused.put("spring.config.import: [x]", "sets spring.config.import");
    refused.put("spring.profiles: prod", "sets spring.profiles,");
    refused.put("spring.profiles.group.prod: eu", "sets spring.profiles.group.prod");
    refused.put("key: '{cipher}hunter2'", "has {cipher} in key");
    refused.put("key: [hunter2", "at line 1");
    refused.forEach(
        (content, reason) -> {
          publish("a.yaml", content);
          assertHas(reason, failure("ssgovern:a.yaml"));
          assertFalse(failure("ssgovern:a.yaml").contains("hunter2"));
        });
    assertHas("ssgovern:ITEM?group=GROUP", failure("ssgovern:a.yaml?refresh=true"));
    assertNull(load("ssgovern:a.yaml", "ssgovern.enabled", "false"));
  }

  @Test
  void anOutageNeedsTheCacheUnlessTheImportIsOptional() {
    publish("a.yaml", "title: cached");
    status = 503;
    assertHas("ssgovern:a.yaml is not cached", failure("ssgovern:a.yaml"));
    assertHas("no node answers", load("optional:ssgovern:a.yaml").startWarning);
    assertNull(environment.getProperty("title"));
    cacheAndLoseTheNode("ssgovern:a.yaml");
    load("ssgovern:a.yaml");
    assertEquals("cached", environment.getProperty("title"));
  }

  @Test
  void theCacheIsNoWayAroundRefusalsOrSecrets() {
    publish("a.yaml", "title: cached");
    cacheAndLoseTheNode("ssgovern:a.yaml");
    status = 401;
    assertHas("ssgovern.token", failure("ssgovern:a.yaml"));
    publish("a-default.yaml", "key: hunter2").put("secret", true);
    cacheAndLoseTheNode("ssgovern:a.yaml");
    assertHas("ssgovern:a-default.yaml is secret", failure("ssgovern:a.yaml"));
    load("optional:ssgovern:a.yaml");
    assertEquals("cached none", environment.resolvePlaceholders("${title} ${key:none}"));
  }

  @Test
  void noBeanChangesUnlessAllCan() throws IOException {
    final Pool pool = start("{banner: hi, pool.size: '${base}', base: 1}");
    String hosts = "pool.hosts: [x], pool.size: '${base}'";
    assertEquals(
        "pool.size is no valid int", change("{banner: hi, base: x, " + hosts + "}").rejection);
    assertEquals(
        "${banner} of the bean banner has no value", change("{base: 2, " + hosts + "}").rejection);
    assertEquals("pool.sise is unknown", change("{banner: hi, pool.sise: 2}").rejection);
    items.remove("a.yaml");
    assertHas("ssgovern:a.yaml does not exist", refreshed().rejection);
    assertEquals("1 []", pool.size + " " + pool.hosts);
    assertEquals("1", environment.getProperty("base"));
  }

  @Test
  void faultsOfTheCopyAloneRejectNothing() throws IOException {
    Pool pool = start("{banner: hi, pool: {size: 1, guest: g}}");
    assertEquals("", change("{banner: hi, pool: {size: 2, guest: g}}").rejection);
    assertEquals(2, pool.size);
  }

  @Test
  void whatNeedsRestartingIsNamedUntilItIsUndone() throws IOException {
    start("{banner: hi, pool: {size: 1, hosts: [x, y]}}");
    assertEquals("", change("{banner: hi, pool: {size: 2, hosts: [x]}}").warning);
    String stale =
        "it needs a restart to apply ${banner} of the bean banner, server.port,"
            + " the removal of pool.hosts";
    assertEquals(stale, change("{banner: ho, server.port: 1, pool.size: 2}").warning);
    assertEquals(stale, change("{banner: ho, server.port: 1, pool.size: 3}").warning);
    assertEquals("", change("{banner: hi, pool: {size: 3, hosts: [z]}}").warning);
  }

  @Test
  void changesWithoutEvidenceOfTheirEffectAreNamed() throws IOException {
    context.register(Readers.class);
    start("{banner: hi}");
    for (String key : "read.once spring.name flags.mux-wait library.daemon".split(" ")) {
      assertHas(DOUBT + key, change("{banner: hi, " + key + ": true}").warning);
    }
    assertHas(DOUBT + "pool.size", change("{banner: hi, pool.size: 2}").warning);
    assertHas(DOUBT + "z, pool.size", change("{banner: hi, pool.size: 2, z: 1}").warning);
  }

  @Test
  void changesThatReachTheirReadersAreNotNamed() throws IOException {
    context.register(Readers.class);
    start("{banner: hi}");
    String flags = "flags: {maxWait: '${base}', names.Big: x}, base: 2";
    ItemPoll.Report report =
        change("{banner: hi, pageTitle: a, logging.level.x: warn, " + flags + "}");
    assertEquals("", report.rejection + report.warning);
  }

  @Test
  void overriddenChangesAreNamed() throws IOException {
    start("{banner: hi, pool.size: 1}", "pool.size", "5");
    assertEquals(
        "its own settings override pool.size", change("{banner: hi, pool.size: 2}").warning);
    assertEquals("", change("{banner: hi, pool.size: 5}").warning);
  }

  @Test
  void removedPropertiesReturnToTheirDefaults() throws IOException {
    start("{banner: hi, flags: {max-wait: 9, names: {a: x, b: y}, unknown: 1}}");
    assertEquals(DOUBT + "flags.unknown", change("{banner: hi, flags.names.b: y}").warning);
    Flags flags = context.getBean(Flags.class);
    assertEquals("5 {b=y}", flags.maxWait + " " + flags.names);
  }

  /** Regression: a number in brackets was taken for the index of a list, and its entry stayed. */
  @Test
  void removedEntriesOfMapsDisappearWhateverTheirKeys() throws IOException {
    String names = "names: {7: x, a_b: x, ab: x, Ab: x, '[/p.q]': x, '[张]': x}";
    start("{banner: hi, flags: {tenants: {1001: [a, b], 1002: [c]}, " + names + "}}");
    Flags flags = context.getBean(Flags.class);
    assertEquals(2, flags.tenants.size());
    assertEquals("", change("{banner: hi, flags: {tenants: {1001: [a]}, " + names + "}}").warning);
    assertEquals("{1001=[a]}", flags.tenants.toString());
    for (String entry : new String[] {"7: x, ", "a_b: x, ", "'[/p.q]': x, ", ", '[张]': x"}) {
      int before = flags.names.size();
      names = names.replace(entry, "");
      change("{banner: hi, flags: {" + names + "}}");
      assertEquals(before - 1, flags.names.size(), entry);
    }
  }

  @Test
  void immutableBeansNeedRestarting() throws IOException {
    assumeFalse(SpringBootVersion.getVersion().startsWith("2."));
    context.register(WithFrozen.class);
    start("{banner: hi, frozen.colour: red}");
    assertHas("restart to apply frozen.colour", change("{banner: hi, frozen.colour: tan}").warning);
  }

  @Test
  void rejectedVersionsLeaveStaticFieldsAlone() throws IOException {
    context.register(Habits.class);
    Upload.path = "default";
    Upload.SEEN.clear();
    start("{banner: hi}");
    assertHas(
        "pool.size is no valid int",
        change("{banner: hi, upload.path: a, pool.size: x}").rejection);
    assertHas(
        "upload.limit is no valid int",
        change("{banner: hi, upload: {path: a, limit: x}}").rejection);
    assertEquals("default []", Upload.path + " " + Upload.SEEN);
    ItemPoll.Report undone = change("{banner: hi, upload.path: a, breaks: true}");
    assertHas("its refresh failed", undone.rejection);
    assertEquals("default", Upload.path + undone.warning);
    assertEquals("", change("{banner: hi, upload.path: b}").rejection);
    assertEquals("b", Upload.path);
    assertHas("the removal of upload.path", change("{banner: hi}").warning);
  }

  @Test
  void readersKeepTheirListsAndCodeKeepsItsValues() throws IOException {
    context.register(Habits.class);
    Pool pool = start("{banner: hi, pool.size: 1, mail.hosts: [a, b]}");
    Mail mail = context.getBean(Mail.class);
    final List<String> held = mail.getHosts();
    pool.setSize(9);
    change("{banner: hi, pool.size: 1, mail.hosts: [c]}");
    assertEquals(
        "[a, b] [c] by code 9", held + " " + mail.hosts + " " + mail.sender + " " + pool.size);
  }

  @Test
  void itemsWorkBehindWrappers() throws IOException {
    context.addBeanFactoryPostProcessor(
        beans -> environment.getPropertySources().forEach(ImportTest.this::wrap));
    Pool pool = start("{banner: hi, pool.size: ENC(1)}");
    assertEquals(1, pool.size);
    ItemPoll.Report report = change("{banner: hi, pool.size: ENC(2)}");
    assertEquals("2", pool.size + report.rejection + report.warning);
    assertEquals(
        "a library cannot decrypt or decode pool.size",
        change("{banner: hi, pool.size: ENC()}").rejection);
    assertEquals(2, pool.size);
  }

  /** Replaces a source of the starter as Jasypt does. The real one is in compat. */
  private void wrap(PropertySource<?> own) {
    if (!own.getName().startsWith("ssgovern")) {
      return;
    }
    PropertySource<?> wrapper =
        new EnumerablePropertySource<Object>(own.getName(), own.getSource()) {
          @Override
          public String[] getPropertyNames() {
            return source instanceof Map
                ? ((Map<?, ?>) source).keySet().stream().map(String::valueOf).toArray(String[]::new)
                : new String[0];
          }

          @Override
          public Object getProperty(String key) {
            Object value = own.getProperty(key);
            Assert.state(!"ENC()".equals(value), "cannot decrypt");
            return value == null ? null : value.toString().replaceAll("ENC[(](.*)[)]", "$1");
          }
        };
    environment.getPropertySources().replace(wrapper.getName(), wrapper);
  }

  @Test
  void jsonMayHaveTabsAndEscapedSlashes() {
    publish("a.json", "{\n\t\"url\":\t\"a\\/b\\\\/c\",\n\t\"id\": 9007199254740993\n}");
    load("ssgovern:a.json");
    assertEquals("a/b\\/c 9007199254740993", environment.resolvePlaceholders("${url} ${id}"));
  }

  @Test
  void removedLevelsReturnToThoseOfTheLoggingFile() throws IOException {
    LoggingSystem logging = LoggingSystem.get(getClass().getClassLoader());
    context.getBeanFactory().registerSingleton("logging", logging);
    logging.setLogLevel("noisy", LogLevel.WARN);
    start("{banner: hi}");
    change("{banner: hi, logging.level.noisy: debug}");
    change("{banner: hi, logging.level.noisy: info}");
    assertEquals(LogLevel.INFO, logging.getLoggerConfiguration("noisy").getConfiguredLevel());
    change("{banner: hi}");
    assertEquals(LogLevel.WARN, logging.getLoggerConfiguration("noisy").getConfiguredLevel());
  }

  @Test
  void postProcessorsSeeItemsAndMayChooseOthers() {
    publish("a.yaml", "title: first");
    ItemLoader loader = new ItemLoader(0);
    SpringApplication application = new SpringApplication();
    application.setListeners(singleton(loader));
    prepare("ssgovern:a.yaml");
    ItemLoader.loadEarly(environment, application);
    assertEquals("first", environment.getProperty("title"));
    publish("a.yaml", "title: second");
    loader.load(environment);
    assertEquals("first", environment.getProperty("title"));

    ItemsAutoConfiguration.ssGovernItemsAtStart(environment);
    prepare("ssgovern:a.yaml");
    ItemLoader.loadEarly(environment, application);
    assertEquals("first", environment.getProperty("title"), "Spring's refresh sees what is in use");

    prepare("ssgovern:a.yaml");
    application.setListeners(singleton(loader = new ItemLoader(0)));
    ItemLoader.loadEarly(environment, application);
    publish("a.yaml", "title: of another namespace");
    environment
        .getPropertySources()
        .addLast(new MapPropertySource("company", Json.object("ssgovern.namespace", "prod")));
    loader.load(environment);
    assertEquals("of another namespace", environment.getProperty("title"));
    assertHas("loaded again", ImportedItems.of(environment).startWarning);
  }

  @Test
  void loadingTheSameItemsAgainIsNoReasonToWarn() {
    publish("a.yaml", "title: first");
    ItemLoader loader = new ItemLoader(0);
    SpringApplication application = new SpringApplication();
    application.setListeners(singleton(loader));
    prepare("ssgovern:a.yaml");
    ItemLoader.loadEarly(environment, application);
    environment
        .getPropertySources()
        .addLast(new MapPropertySource("company", Json.object("ssgovern.metadata.tag", "ann")));
    loader.load(environment);
    assertEquals("first", environment.getProperty("title"));
    assertEquals("", ImportedItems.of(environment).startWarning);
  }

  @Test
  void shortSecretsAreMaskedOnlyAsWords() {
    Secrets secrets = new Secrets();
    Stream.of("7", "hunter", "hunter2", " ").forEach(secrets::add);
    assertEquals("\"******\" of 7421 in a******b", secrets.masked("\"7\" of 7421 in ahunter2b"));
  }
}
