package io.ssgovern.spring.clients;

import io.micrometer.common.KeyValue;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.SenderContext;
import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.CallContextHolder;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.http.HttpRequest;
import org.springframework.util.function.SingletonSupplier;

/**
 * Counts the calls of RestTemplate, RestClient and WebClient to fixed addresses, from Spring 6 on.
 *
 * <p>It uses Spring's observations, because an interceptor would make a client buffer its uploads.
 * Actuator adds this handler to its registry. A client's bean without a registry gets one here.
 */
final class ObservedExternalCalls
    implements ObservationHandler<Observation.Context>, BeanPostProcessor {
  private static final String REGISTRY = "observationRegistry";
  private static final Pattern CLIENTS =
      Pattern.compile("org[.]springframework[.]web[.](reactive[.]function[.])?client[.]");

  private final ConfigurableListableBeanFactory beans;
  private final Supplier<Follower> follower;
  private final ObservationRegistry own = ObservationRegistry.create();

  /** Looks the follower up later, since this is a post-processor. */
  ObservedExternalCalls(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
    LibraryInternals.CLIENT_OBSERVATIONS.check();
    follower = SingletonSupplier.of(() -> beans.getBean(Follower.class));
    own.observationConfig().observationHandler(this);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    LibraryInternals internals = LibraryInternals.CLIENT_OBSERVATIONS;
    if (CLIENTS.matcher(bean.getClass().getName()).lookingAt()
        && internals.read(bean, REGISTRY) == ObservationRegistry.NOOP
        && !(beans.containsBeanDefinition(name)
            && beans.findAnnotationOnBean(name, LoadBalanced.class) != null)) {
      internals.write(bean, REGISTRY, own);
    }
    return bean;
  }

  @Override
  public boolean supportsContext(Observation.Context context) {
    return context.getClass().getName().endsWith(".ClientRequestObservationContext");
  }

  @Override
  public void onStart(Observation.Context context) {
    context.put(ExternalCall.class, new ExternalCall(follower.get(), CallContextHolder.context()));
  }

  @Override
  public void onStop(Observation.Context context) {
    Object sent = ((SenderContext<?>) context).getCarrier();
    KeyValue url = context.getHighCardinalityKeyValue("http.url");
    KeyValue method = context.getLowCardinalityKeyValue("method");
    KeyValue status = context.getLowCardinalityKeyValue("status");
    // The Web MVC gateway sends its balanced calls to the address of an instance.
    boolean isBalanced =
        sent instanceof HttpRequest
            && ((HttpRequest) sent).getHeaders().getFirst("ssg-caller") != null;
    if (url != null && method != null && status != null && !isBalanced) {
      String code = status.getValue();
      context
          .<ExternalCall>getRequired(ExternalCall.class)
          .end(
              method.getValue(),
              url.getValue(),
              Character.isDigit(code.charAt(0)) ? Integer.parseInt(code) : 0,
              context.getError());
    }
  }
}
