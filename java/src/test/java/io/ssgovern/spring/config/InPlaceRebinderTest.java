package io.ssgovern.spring.config;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.ssgovern.spring.json.Json;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.test.context.assertj.AssertableApplicationContext;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.cloud.autoconfigure.ConfigurationPropertiesRebinderAutoConfiguration;
import org.springframework.cloud.autoconfigure.RefreshAutoConfiguration;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.properties.ConfigurationPropertiesRebinder;
import org.springframework.core.env.MapPropertySource;

/** Spring's own refresh. The versions of Spring Cloud that reset beans are in tests/compat. */
class InPlaceRebinderTest {
  /** The runner of Boot 2 would evaluate their conditions before its initializer. */
  @ImportAutoConfiguration({
    RefreshAutoConfiguration.class,
    RebinderAutoConfiguration.class,
    ConfigurationPropertiesRebinderAutoConfiguration.class
  })
  static class Automatic {}

  private static final String SOURCE = "configserver:ss-govern:shop.yaml";

  private final ApplicationContextRunner withoutItems =
      new ApplicationContextRunner()
          .withUserConfiguration(ImportTest.Beans.class, ImportTest.Habits.class)
          .withPropertyValues("banner=hi", "random.uuid=1")
          .withUserConfiguration(Automatic.class);
  private final ApplicationContextRunner withItems =
      withoutItems.withInitializer(
          context -> {
            Map<String, Object> item = Json.object("mail.hosts", "a,b", "flags.max-wait", 9);
            context.getEnvironment().getPropertySources().addFirst(sourceOf(item));
          });

  private static MapPropertySource sourceOf(Map<String, Object> item) {
    return new MapPropertySource(SOURCE, item);
  }

  /** Returns what the starter would report to the node. */
  private static String refresh(AssertableApplicationContext context, Object... properties) {
    context
        .getEnvironment()
        .getPropertySources()
        .replace(SOURCE, sourceOf(Json.object(properties)));
    context.publishEvent(
        new EnvironmentChangeEvent(context.getSourceApplicationContext(), Collections.emptySet()));
    return context.getBean(InPlaceRebinder.class).problem();
  }

  @Test
  void readersKeepTheirListsAndRemovedPropertiesReturnToTheirDefaults() {
    withItems.run(
        context -> {
          ImportTest.Mail mail = context.getBean(ImportTest.Mail.class);
          List<String> held = mail.getHosts();
          assertEquals("", refresh(context, "mail.hosts", "c"));
          assertEquals("[a, b] [c]", held + " " + mail.getHosts());
          assertEquals(5, context.getBean(ImportTest.Flags.class).getMaxWait());
        });
  }

  @Test
  void removalWithAnUnknownDefaultIsNamedUntilItIsUndone() {
    withItems.run(
        context -> {
          assertEquals("it needs a restart to apply the removal of mail.hosts", refresh(context));
          assertEquals("", refresh(context, "mail.hosts", "c"));
        });
  }

  @Test
  void badValueFailsTheRefreshAsInSpring() {
    withItems.run(
        context -> {
          Map<String, Exception> errors = context.getBean(InPlaceRebinder.class).getErrors();
          assertThrows(RuntimeException.class, () -> refresh(context, "pool.size", "many"));
          assertEquals(Collections.singleton("pool"), errors.keySet());
          refresh(context, "pool.size", 2);
          assertTrue(errors.isEmpty());
        });
  }

  @Test
  void beanThatIsNeverRefreshableStays() {
    withItems
        .withPropertyValues("spring.cloud.refresh.never-refreshable=mail")
        .run(
            context -> {
              refresh(context, "mail.hosts", "c");
              assertEquals("[a, b]", context.getBean(ImportTest.Mail.class).getHosts().toString());
            });
  }

  @Test
  void applicationWithoutItemsKeepsSpringsRebinder() {
    Class<?> springs = ConfigurationPropertiesRebinder.class;
    withoutItems.run(context -> assertEquals(springs, context.getBean(springs).getClass()));
    withItems
        .withPropertyValues("ssgovern.enabled=false")
        .run(context -> assertEquals(springs, context.getBean(springs).getClass()));
  }
}
