package io.ssgovern.spring;

/**
 * Tells a limit with {@code by: key:NAME} whose request this is. NAME is the name of the bean.
 *
 * <pre>
 * &#64;Bean
 * LimitKey tenant(ApiKeys apiKeys) {
 *   return request -&gt; apiKeys.tenantOf(request.header("x-api-key"));
 * }
 * </pre>
 *
 * <p>For an incoming request it runs before the application's filters, including Spring Security.
 * In a reactive application it must not block. An argument of a {@link Guarded} method needs no
 * bean.
 */
@FunctionalInterface
public interface LimitKey {
  /**
   * Returns a text, a number, a UUID or an enum. The requests for which it returns anything else,
   * or throws, share one counter.
   */
  Object of(Request request);

  /** A request or a call. A method returns null for a part that it lacks. */
  interface Request {
    String method();

    String path();

    /** Returns the name of a Dubbo call or of a guarded method. */
    String rpc();

    /** Returns the address that the web server reports for the client. */
    String ip();

    String header(String name);

    String query(String name);

    String cookie(String name);
  }
}
