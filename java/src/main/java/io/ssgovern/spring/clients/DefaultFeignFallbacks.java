package io.ssgovern.spring.clients;

import feign.Capability;
import feign.InvocationHandlerFactory;
import feign.Target;
import io.ssgovern.spring.DefaultFeignFallback;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.cloud.client.circuitbreaker.NoFallbackAvailableException;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.core.annotation.AnnotatedElementUtils;

/**
 * Gives the application's {@link DefaultFeignFallback} to the Feign clients without a fallback.
 *
 * <p>Public, because Feign calls a capability by reflection.
 */
public final class DefaultFeignFallbacks implements Capability {
  private final ListableBeanFactory beans;

  /** Creates no bean yet, because the fallback may depend on a Feign client. */
  public DefaultFeignFallbacks(ListableBeanFactory beans) {
    this.beans = beans;
  }

  @Override
  public InvocationHandlerFactory enrich(InvocationHandlerFactory factory) {
    if (!exists(beans)) {
      return factory;
    }
    return (target, methods) -> {
      InvocationHandler own = factory.create(target, methods);
      return isDeclaredBy(target)
          ? own
          : (proxy, method, given) -> invoke(own, proxy, method, given);
    };
  }

  /** Not a condition, which would miss the bean of a later auto-configuration. */
  static boolean exists(ListableBeanFactory beans) {
    return beans.getBeanNamesForType(DefaultFeignFallback.class, true, false).length > 0;
  }

  /** Whether a client names a fallback of its own. */
  static boolean isDeclaredBy(Target<?> target) {
    FeignClient client =
        AnnotatedElementUtils.findMergedAnnotation(target.type(), FeignClient.class);
    return client != null
        && (client.fallback() != void.class || client.fallbackFactory() != void.class);
  }

  private Object invoke(InvocationHandler own, Object proxy, Method method, Object[] given)
      throws Throwable {
    if (method.getDeclaringClass() == Object.class && "equals".equals(method.getName())) {
      // Feign compares the handlers of two proxies, and does not know this one.
      return proxy == given[0];
    } else if (method.isDefault()) {
      // Its calls of the client's other methods have had the fallback already.
      return own.invoke(proxy, method, given);
    }
    try {
      return own.invoke(proxy, method, given);
    } catch (Exception e) {
      boolean isWrapped =
          e instanceof NoFallbackAvailableException && e.getCause() instanceof Exception;
      return beans
          .getBean(DefaultFeignFallback.class)
          .answer(
              method,
              given == null ? new Object[0] : given,
              isWrapped ? (Exception) e.getCause() : e);
    }
  }
}
