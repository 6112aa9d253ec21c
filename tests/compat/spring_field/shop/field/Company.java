package field;

import java.util.Collections;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.env.EnvironmentPostProcessor;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.MapPropertySource;

/** A company's own post-processor, which derives a property from one of an item. */
public class Company implements EnvironmentPostProcessor {
  @Override
  public void postProcessEnvironment(
      ConfigurableEnvironment environment, SpringApplication application) {
    Object derived = "made of " + environment.getProperty("raw");
    environment
        .getPropertySources()
        .addLast(new MapPropertySource("company", Collections.singletonMap("derived", derived)));
  }
}
