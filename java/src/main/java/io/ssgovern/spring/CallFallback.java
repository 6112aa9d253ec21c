package io.ssgovern.spring;

/**
 * Answers an HTTP call in place of a service. A switch or a breaker names it as its {@code
 * fallback}, by the name of its bean.
 *
 * <pre>
 * &#64;Bean("cheapest-plan")
 * CallFallback cheapest() {
 *   return (method, path) -&gt; "{\"plan\": \"basic\"}";
 * }
 * </pre>
 */
@FunctionalInterface
public interface CallFallback {
  /**
   * Returns the JSON body of a response with status 200. For a reactive client it must not block.
   */
  String answer(String method, String path);
}
