package io.ssgovern.spring.clients;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.http.client.BufferingClientHttpRequestFactory;
import org.springframework.http.client.ClientHttpRequestFactory;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.client.RestTemplate;

/** Which request factories get time-outs. Real calls through them are in tests/compat. */
class FactoryTimeoutsTest {
  /** Returns whether an interceptor between two others finds a known factory. */
  private static boolean isKnown(ClientHttpRequestFactory factory) {
    RestTemplate template = new RestTemplate(factory);
    ClientHttpRequestInterceptor other =
        (request, body, execution) -> execution.execute(request, body);
    ClientHttpRequestInterceptor own =
        (request, body, execution) -> {
          throw new IllegalStateException(
              ""
                  + FactoryTimeouts.isKnown(
                      FactoryTimeouts.innermostFactory(FactoryTimeouts.holderOf(execution))));
        };
    template.setInterceptors(Arrays.asList(other, own, other));
    Executable call = () -> template.getForObject("http://orders/", String.class);
    return Boolean.parseBoolean(assertThrows(IllegalStateException.class, call).getMessage());
  }

  @Test
  void springsFactoryIsKnownAlsoAsSubclassOrBehindWrapper() {
    assertTrue(isKnown(new SimpleClientHttpRequestFactory() {}));
    assertTrue(
        isKnown(new BufferingClientHttpRequestFactory(new SimpleClientHttpRequestFactory())));
  }

  @Test
  void factoryThatCreatesItsOwnRequestsIsNot() {
    assertFalse(isKnown(new SimpleClientHttpRequestFactory()::createRequest));
  }
}
