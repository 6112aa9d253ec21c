package io.ssgovern.spring.clients;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import org.apache.hc.client5.http.impl.classic.CloseableHttpClient;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.junit.jupiter.api.Test;
import org.springframework.http.client.SimpleClientHttpRequestFactory;

/** The private fields that lead to Apache's retries still exist. */
class ApacheRetriesTest {
  @Test
  void retriesAreFoundUntilTheyAreDisabled() throws IOException {
    try (CloseableHttpClient usual = HttpClients.createDefault();
        CloseableHttpClient disabled = HttpClients.custom().disableAutomaticRetries().build()) {
      assertTrue(ApacheRetries.areOn(usual));
      assertFalse(ApacheRetries.areOn(disabled));
    }
    assertFalse(ApacheRetries.areOn(new SimpleClientHttpRequestFactory()));
  }
}
