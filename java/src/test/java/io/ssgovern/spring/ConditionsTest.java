package io.ssgovern.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.ssgovern.spring.settings.Libraries;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.context.runner.ContextConsumer;
import org.springframework.boot.test.context.runner.ReactiveWebApplicationContextRunner;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** Spring's conditions choose the hooks, by the application's libraries and settings. */
@Timeout(120)
class ConditionsTest {
  private static final boolean IS_SPRING_6 = ClassUtils.isPresent(Libraries.SPRING_6, null);
  private static final String JAVAX = IS_SPRING_6 ? "" : "Javax";

  private final FakeNode node = new FakeNode(1, "127.0.0.1", 0);
  private final String[] settings = {
    "ssgovern.server=127.0.0.1:" + node.port(),
    "ssgovern.cache-dir=",
    "ssgovern.report.enabled=false",
    "spring.application.name=web"
  };
  private final AutoConfigurations starter =
      AutoConfigurations.of(SsGovernAutoConfiguration.class, GuardsAutoConfiguration.class);
  private final ApplicationContextRunner plain =
      new ApplicationContextRunner().withConfiguration(starter).withPropertyValues(settings);

  @AfterEach
  void stop() {
    node.close();
  }

  /** Returns a check that the starter has the beans of the first list, and none of the second. */
  private static ContextConsumer<ConfigurableApplicationContext> has(
      String present, String absent) {
    return context -> {
      for (String name : StringUtils.tokenizeToStringArray(present + " " + absent, " ")) {
        assertEquals(
            Arrays.asList(present.split(" ")).contains(name),
            context.containsBean("ssGovern" + name),
            name);
      }
    };
  }

  @Test
  void everyPresentLibraryGetsItsHooks() {
    plain.run(
        has(
            "FeignAttempts FeignExternalCalls GatewayAnswers Reporter KafkaLanes RabbitLanes "
                + "RestClientHook WebClientHook GatewayHook RestClientAttempts "
                + "WebClientAttempts GatewayAttempts "
                + (IS_SPRING_6 ? "FeignHook " : "OldFeignHook ")
                + (IS_SPRING_6 ? "ObservedExternalCalls" : "RestTemplateExternalCalls"),
            "DubboHook SentinelHandover MvcGatewayHook ServletHook WebFluxHook"));
  }

  @Test
  void absentLibrariesGetNoHooks() {
    plain
        .withClassLoader(
            new FilteredClassLoader(
                "feign", "org.springframework.cloud.gateway", "org.springframework.web.reactive"))
        .run(has("RestClientAttempts", "FeignAttempts FeignHook GatewayHook WebClientHook"));
  }

  @Test
  void eachKindOfServerGetsItsOwnHooks() {
    new WebApplicationContextRunner()
        .withConfiguration(starter)
        .withPropertyValues(settings)
        .run(has(JAVAX + "ServletHook " + JAVAX + "ClaimFilter", "WebFluxHook ClaimHandler"));
    new ReactiveWebApplicationContextRunner()
        .withConfiguration(starter)
        .withPropertyValues(settings)
        .run(has("WebFluxHook ClaimHandler", JAVAX + "ServletHook"));
  }

  @Test
  void disabledStartersHaveNoBeans() {
    plain
        .withPropertyValues("ssgovern.enabled=false")
        .run(has("", "Follower RestClientHook Reporter KafkaLanes"));
  }

  @Test
  void withoutDiscoveryNoRuleActs() {
    plain
        .withPropertyValues("spring.cloud.discovery.enabled=false")
        .run(has("GuardedBeans", "Follower GuardAdvisor Reporter KafkaLanes"));
  }
}
