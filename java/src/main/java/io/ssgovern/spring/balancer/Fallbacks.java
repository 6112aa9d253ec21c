package io.ssgovern.spring.balancer;

import io.ssgovern.spring.CallFallback;
import io.ssgovern.spring.rules.Answer;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.rules.Refusal;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.springframework.beans.factory.ListableBeanFactory;

/** The application's beans of the type {@link CallFallback}, which rules name. */
public final class Fallbacks {
  private static final Map<String, String> JSON =
      Collections.singletonMap("content-type", "application/json");

  private final ListableBeanFactory beans;
  private final Set<String> names;

  /** Creates no bean yet, because a fallback may depend on a client of the starter. */
  public Fallbacks(ListableBeanFactory beans) {
    this.beans = beans;
    names =
        new HashSet<>(Arrays.asList(beans.getBeanNamesForType(CallFallback.class, true, false)));
  }

  public boolean has(String name) {
    return names.contains(name);
  }

  /** Returns the answer of the refusal's fallback if there is such a bean, or else its own. */
  public Answer answer(Refusal refusal, Facts.Message request) {
    if (!has(refusal.fallback)) {
      return refusal.response();
    }
    String body =
        beans.getBean(refusal.fallback, CallFallback.class).answer(request.method, request.path);
    return new Answer(200, JSON, String.valueOf(body).getBytes(StandardCharsets.UTF_8));
  }
}
