package io.ssgovern.spring.clients;

import io.micrometer.common.KeyValue;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.SenderContext;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.threads.Current;
import java.lang.reflect.Field;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.http.HttpRequest;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.function.SingletonSupplier;

/**
 * Counts the calls of RestTemplate, RestClient and WebClient to fixed addresses, from Spring 6 on.
 *
 * <p>It uses Spring's observations, because an interceptor would make a client buffer its uploads.
 * Actuator adds this handler to its registry. A client's bean without a registry gets one here.
 */
final class ObservedOutside implements ObservationHandler<Observation.Context>, BeanPostProcessor {
  private static final Pattern CLIENTS =
      Pattern.compile("org[.]springframework[.]web[.](reactive[.]function[.])?client[.]");

  private final ConfigurableListableBeanFactory beans;
  private final Supplier<Follower> follower;
  private final ObservationRegistry own = ObservationRegistry.create();

  /** Looks the follower up later, since this is a post-processor. */
  ObservedOutside(ConfigurableListableBeanFactory beans) {
    this.beans = beans;
    follower = SingletonSupplier.of(() -> beans.getBean(Follower.class));
    own.observationConfig().observationHandler(this);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    Field field =
        CLIENTS.matcher(bean.getClass().getName()).lookingAt()
            ? ReflectionUtils.findField(bean.getClass(), null, ObservationRegistry.class)
            : null;
    if (field != null
        && !(beans.containsBeanDefinition(name)
            && beans.findAnnotationOnBean(name, LoadBalanced.class) != null)) {
      ReflectionUtils.makeAccessible(field);
      if (ReflectionUtils.getField(field, bean) == ObservationRegistry.NOOP) {
        ReflectionUtils.setField(field, bean, own);
      }
    }
    return bean;
  }

  @Override
  public boolean supportsContext(Observation.Context context) {
    return context.getClass().getName().endsWith(".ClientRequestObservationContext");
  }

  @Override
  public void onStart(Observation.Context context) {
    context.put(OutsideCall.class, new OutsideCall(follower.get(), Current.context()));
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
          .<OutsideCall>getRequired(OutsideCall.class)
          .end(
              method.getValue(),
              url.getValue(),
              Character.isDigit(code.charAt(0)) ? Integer.parseInt(code) : 0,
              context.getError());
    }
  }
}
