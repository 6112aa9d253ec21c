package io.ssgovern.spring.config;

import io.ssgovern.spring.gateways.GatewayRoutes;
import io.ssgovern.spring.json.Json;
import io.ssgovern.spring.nodes.Nodes;
import io.ssgovern.spring.runtime.Daemons;
import io.ssgovern.spring.settings.StartupSettings;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.BeanUtils;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.cloud.config.client.ConfigClientProperties;
import org.springframework.cloud.config.client.ConfigClientRequestTemplateFactory;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.refresh.ContextRefresher;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.SmartApplicationListener;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.http.HttpMethod;
import org.springframework.http.MediaType;
import org.springframework.util.StreamUtils;
import org.springframework.web.client.RestClientException;
import org.springframework.web.client.RestTemplate;

/**
 * Refreshes the application when an item changes that Spring Cloud Config's client has loaded.
 *
 * <p>A node adds a watch to each environment, which names the versions in it. One thread sends the
 * watches back in a long poll, with the addresses and credentials of that client. Another Config
 * Server adds no watch, and so is never polled.
 */
@AutoConfiguration
@ConditionalOnClass(name = "org.springframework.cloud.config.client.ConfigClientProperties")
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
public class ConfigRefresh implements SmartApplicationListener {
  private static final Log LOG = LogFactory.getLog(ConfigRefresh.class);
  private static final String WATCH = "config.client.watch";
  private static final String OWN_SOURCE = RebinderAutoConfiguration.CONFIG_SOURCE;
  private static final String DECRYPTED = "decrypted";
  private static final int WAIT_MS = 30_000;
  private static final int REJECTION_CHARS_MAX = 200;
  private static final long PAUSE_MS_MIN = 500;
  private static final long PAUSE_MS_MAX = 15_000;

  private final ConfigurableApplicationContext context;
  private final String process = ManagementFactory.getRuntimeMXBean().getName();
  private volatile boolean isClosed;

  /** Null unless the application is a reactive gateway. */
  private GatewayRoutes routes;

  ConfigRefresh(ConfigurableApplicationContext context) {
    this.context = context;
  }

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return ApplicationReadyEvent.class.isAssignableFrom(type)
        || EnvironmentChangeEvent.class.isAssignableFrom(type)
        || ContextClosedEvent.class.isAssignableFrom(type);
  }

  /** Outdated sources must be gone before Spring binds the beans again. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    if (event instanceof EnvironmentChangeEvent) {
      removeOutdatedSources();
    } else if (event instanceof ContextClosedEvent) {
      isClosed |= event.getSource() == context;
    } else if (((ApplicationReadyEvent) event).getApplicationContext() == context) {
      ContextRefresher refresher = context.getBeanProvider(ContextRefresher.class).getIfUnique();
      if (refresher != null && !watches().isEmpty()) {
        Daemons.named("ssgovern-config").newThread(() -> follow(refresher)).start();
      }
    }
  }

  /** Returns each watch as text, by the name of its source. */
  private Map<String, String> watches() {
    Map<String, String> found = new TreeMap<>();
    for (PropertySource<?> source : context.getEnvironment().getPropertySources()) {
      Object watch = source.getName().contains(OWN_SOURCE) ? source.getProperty(WATCH) : null;
      if (watch != null) {
        found.put(source.getName(), watch.toString());
      }
    }
    return found;
  }

  /** Spring replaces and adds sources, but keeps those of deleted items and documents. */
  private void removeOutdatedSources() {
    Map<String, String> watches = watches();
    Set<String> listed = new HashSet<>();
    watches
        .values()
        .forEach(watch -> listed.addAll(Json.parse(watch).get("sources").list(Json::text)));
    MutablePropertySources sources = context.getEnvironment().getPropertySources();
    for (PropertySource<?> source : sources) {
      String name = source.getName();
      int start = name.indexOf(OWN_SOURCE);
      if (start >= 0 && !watches.containsKey(name) && !listed.contains(name.substring(start))) {
        // An empty source keeps the place in the order, in case the item returns.
        sources.replace(name, new MapPropertySource(name, new TreeMap<>()));
      }
    }
    // Spring also keeps the decrypted values, once the last {cipher} value has been replaced.
    PropertySource<?> decrypted = sources.get(DECRYPTED);
    if (!watches.isEmpty()
        && decrypted instanceof MapPropertySource
        && ((MapPropertySource) decrypted)
            .getSource().keySet().stream().noneMatch(key -> isEncrypted(sources, key))) {
      sources.replace(DECRYPTED, new MapPropertySource(DECRYPTED, new TreeMap<>()));
    }
  }

  private static boolean isEncrypted(MutablePropertySources sources, String key) {
    for (PropertySource<?> source : sources) {
      if (source instanceof EnumerablePropertySource
          && !DECRYPTED.equals(source.getName())
          && source.containsProperty(key)) {
        return String.valueOf(source.getProperty(key)).startsWith("{cipher}");
      }
    }
    return false;
  }

  private void follow(ContextRefresher refresher) {
    Map<String, String> applied = watches();
    String rejection = "";
    long pauseMs = 0;
    Poll poll = new Poll(context.getBean(ConfigClientProperties.class));
    if (context.containsBean(GatewayRoutes.REFRESHER)) {
      routes = new GatewayRoutes();
      context.addApplicationListener(routes);
    }
    LOG.info("refreshing this application whenever its configuration changes");
    while (!isClosed) {
      Map<String, String> loaded = watches();
      applied = rejection.isEmpty() ? loaded : applied;
      String problem = null;
      try {
        if (poll.hasChanged(body(loaded, applied, rejection)) && !isClosed) {
          // After /actuator/refresh, the environment is already newer than the poll.
          rejection = loaded.equals(watches()) ? refresh(refresher) : rejection;
          problem = loaded.equals(watches()) ? "the changed configuration was not loaded" : null;
        }
      } catch (RestClientException | IllegalArgumentException e) {
        problem = "cannot watch the configuration: " + e.getMessage();
      }
      pauseMs = problem == null ? 0 : Math.min(Math.max(PAUSE_MS_MIN, 2 * pauseMs), PAUSE_MS_MAX);
      if (problem != null && !isClosed) {
        LOG.warn(problem + "; trying again in " + pauseMs + " ms");
        try {
          Thread.sleep(pauseMs);
        } catch (InterruptedException e) {
          return;
        }
      }
    }
  }

  /** Returns what to report to the node unless all has taken effect, and then an empty text. */
  private String refresh(ContextRefresher refresher) {
    try {
      Set<String> keys = new HashSet<>(refresher.refresh());
      keys.removeIf(key -> key.startsWith("config.client."));
      LOG.info("refreshed; changed properties: " + keys);
      String problem = routes == null ? "" : routes.problem();
      StartupSettings settings = context.getBeanProvider(StartupSettings.class).getIfUnique();
      problem = problem.isEmpty() && settings != null ? settings.problem() : problem;
      InPlaceRebinder rebinder = context.getBeanProvider(InPlaceRebinder.class).getIfUnique();
      problem = problem.isEmpty() && rebinder != null ? rebinder.problem() : problem;
      return problem.substring(0, Math.min(problem.length(), REJECTION_CHARS_MAX));
    } catch (RuntimeException e) {
      LOG.error("the refresh failed, so beans may still have their old values", e);
      // The message may quote a secret.
      return "its refresh failed with " + e.getClass().getSimpleName() + ": see its log";
    }
  }

  private String body(Map<String, String> loaded, Map<String, String> applied, String rejection) {
    String name = context.getEnvironment().getProperty("spring.application.name", "spring");
    return Json.write(
        Json.object(
            "name",
            name + " (Spring, " + process + ")",
            "loaded",
            parsed(loaded),
            "applied",
            parsed(applied),
            "rejection",
            rejection,
            "wait_ms",
            WAIT_MS));
  }

  private static List<Json> parsed(Map<String, String> watches) {
    List<Json> found = new ArrayList<>();
    watches.values().forEach(watch -> found.add(Json.parse(watch)));
    return found;
  }

  /** The long poll. It tries the addresses in the client's order, and so asks the same node. */
  private static final class Poll {
    private final ConfigClientProperties client;
    private final ConfigClientRequestTemplateFactory factory;
    private final RestTemplate template;

    Poll(ConfigClientProperties client) {
      this.client = client;
      ConfigClientProperties patient = new ConfigClientProperties(new StandardEnvironment());
      BeanUtils.copyProperties(client, patient);
      patient.setRequestReadTimeout(WAIT_MS + (int) Nodes.PATIENCE.toMillis() * 3);
      factory = new ConfigClientRequestTemplateFactory(LOG, patient);
      template = factory.create();
    }

    boolean hasChanged(String body) {
      for (int index = 0; ; index++) {
        try {
          return send(client.getCredentials(index), body);
        } catch (RestClientException e) {
          if (index + 1 >= client.getUri().length) {
            throw e;
          }
        }
      }
    }

    private boolean send(ConfigClientProperties.Credentials node, String body) {
      return template.execute(
          URI.create(node.getUri().replaceAll("/+$", "") + "/ss-govern/watch"),
          HttpMethod.POST,
          request -> {
            request.getHeaders().setContentType(MediaType.APPLICATION_JSON);
            factory.addAuthorizationToken(
                request.getHeaders(), node.getUsername(), node.getPassword());
            request.getBody().write(body.getBytes(StandardCharsets.UTF_8));
          },
          response ->
              Json.parse(StreamUtils.copyToString(response.getBody(), StandardCharsets.UTF_8))
                  .flag("changed"));
    }
  }
}
