package io.ssgovern.spring.dubbo;

import java.util.Arrays;
import java.util.HashSet;
import java.util.Set;
import org.apache.dubbo.registry.ProviderFirstParams;

/**
 * Makes Dubbo route by a provider's labels. It would otherwise read the consumer's own for every
 * provider. Public only because Dubbo creates it.
 */
public final class DubboLabels implements ProviderFirstParams {
  @Override
  public Set<String> params() {
    return new HashSet<>(Arrays.asList("lane", "application.version"));
  }
}
