package io.ssgovern.spring.settings;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Collections;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;

/** No setting of Nacos or Sentinel outlives its library in silence. The tests have neither. */
class AlibabaSettingsTest {
  private static final String CONFIG = "spring.cloud.nacos.config.";
  private static final String NAME = "spring.application.name=cart";

  /** Each line is in a source of its own, as if it were in another file. */
  private static StandardEnvironment with(String... lines) {
    StandardEnvironment environment = new StandardEnvironment();
    Stream.of(lines)
        .map(line -> line.split("=", 2))
        .forEach(
            pair ->
                environment
                    .getPropertySources()
                    .addLast(
                        new MapPropertySource(
                            String.join("=", pair), Collections.singletonMap(pair[0], pair[1]))));
    ConfigurationPropertySources.attach(environment);
    return environment;
  }

  @Test
  void importsFromNacosGetTheirSuccessors() {
    StandardEnvironment environment =
        with(
            NAME,
            CONFIG + "group=shop",
            "spring.config.import=optional:nacos:${spring.application.name}.yaml,classpath:a.yaml",
            "spring.config.import=optional:nacos:db.yaml?refreshEnabled=true&group=DEFAULT_GROUP");
    assertThat(NacosItems.missingImports(environment))
        .containsExactly("optional:ssgovern:cart.yaml?group=shop", "optional:ssgovern:db.yaml");
  }

  @Test
  void sharedAndImpliedItemsAreMissingUntilTheyAreImported() {
    String[] old = {
      NAME,
      CONFIG + "file-extension=yml",
      CONFIG + "sharedConfigs[0]=common.yml",
      CONFIG + "extension-configs[0].dataId=db.yml",
      CONFIG + "extension-configs[0].group=ops"
    };
    assertThat(NacosItems.missingImports(with(old)))
        .containsExactly(
            "optional:ssgovern:common.yml",
            "optional:ssgovern:db.yml?group=ops",
            "optional:ssgovern:cart.yml");
    old[1] = "spring.config.import=ssgovern:cart.yml,ssgovern:db.yml?group=ops";
    assertThat(NacosItems.missingImports(with(old)))
        .containsExactly("optional:ssgovern:common.yml");
    old[1] = CONFIG + "enabled=false";
    assertThat(NacosItems.missingImports(with(old))).isEmpty();
    assertThat(NacosItems.missingImports(with(NAME, CONFIG + "import-check.enabled=false")))
        .isEmpty();
  }

  @Test
  void warningsNameSuccessorsAndNoCredential() {
    String warnings =
        String.join(
            "\n",
            AlibabaSettings.warnings(
                with(
                    "spring.config.import=optional:ssgovern:cart.yaml",
                    "spring.cloud.nacos.password=hunter2",
                    "spring.cloud.nacos.server-addr=nacos:hunter2@127.0.0.1:8848",
                    CONFIG + "namespace=dev",
                    CONFIG + "group=shop",
                    "spring.cloud.sentinel.datasource.flow.nacos.password=hunter2",
                    "spring.cloud.sentinel.scg.fallback.mode=response",
                    "spring.cloud.sentinel.eager=true")));
    assertThat(warnings)
        .contains("set ssgovern.token", "set ssgovern.server", "set ssgovern.namespace=dev")
        .contains("?group=shop", "rules import", "ssgovern.refusals=throw")
        .endsWith("spring.cloud.sentinel.eager")
        .doesNotContain("hunter2");
    assertThat(AlibabaSettings.warnings(with(NAME))).isEmpty();
  }

  /** Regression: Feign's fallbacks stopped without a word when Sentinel was removed. */
  @Test
  void sentinelsSwitchForFeignIsAdoptedOrNamed() {
    String old = "feign.sentinel.enabled=true";
    String successor = AlibabaSettings.adopted(with(old)).keySet().iterator().next();
    assertThat(successor).endsWith("feign.circuitbreaker.enabled");
    assertThat(AlibabaSettings.warnings(with(old, successor + "=true"))).isEmpty();
    assertThat(AlibabaSettings.adopted(with(old, successor + "=false"))).isEmpty();
    assertThat(AlibabaSettings.adopted(with("feign.sentinel.enabled=false"))).isEmpty();
    assertThat(AlibabaSettings.warnings(with(old)).toString()).contains(successor + "=true");
  }
}
