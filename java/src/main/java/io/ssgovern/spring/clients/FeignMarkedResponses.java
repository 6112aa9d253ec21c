package io.ssgovern.spring.clients;

import feign.Capability;
import feign.Client;
import feign.FeignException;
import feign.RequestTemplate;
import feign.Response;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.rules.BreakerRule;
import java.util.Collection;
import org.springframework.beans.factory.ListableBeanFactory;

/**
 * Sends a successful response that its service has marked as failed to the Feign client's fallback,
 * as a FeignException with its status, headers and body. Without a fallback, Feign decodes it.
 *
 * <p>Public, because Feign calls a capability by reflection.
 */
public final class FeignMarkedResponses implements Capability {
  private final ListableBeanFactory beans;

  FeignMarkedResponses(ListableBeanFactory beans) {
    this.beans = beans;
  }

  @Override
  public Client enrich(Client client) {
    boolean hasDefault = DefaultFeignFallbacks.exists(beans);
    boolean runsDeclared = beans.containsBean("circuitBreakerFeignTargeter");
    // A breaker such as Resilience4j's counts the exception, so a wrong mark could open it.
    boolean hasOtherBreaker = runsDeclared && !beans.containsBean("ssGovernFeignFallbacks");
    return (request, options) -> {
      Response response = client.execute(request, options);
      Collection<String> marks = response.headers().get(Attempts.MARK);
      RequestTemplate sent = request.requestTemplate();
      if (marks == null
          || hasOtherBreaker && !marks.contains(BreakerRule.MARK)
          || response.status() / 100 != 2
          || sent == null
          || sent.methodMetadata() == null
          || sent.methodMetadata().returnType() == Response.class
          || !(DefaultFeignFallbacks.isDeclaredBy(sent.feignTarget())
              ? runsDeclared
              : hasDefault)) {
        return response;
      }
      try (Response marked = response) {
        throw FeignException.errorStatus(sent.methodMetadata().configKey(), marked);
      }
    };
  }
}
