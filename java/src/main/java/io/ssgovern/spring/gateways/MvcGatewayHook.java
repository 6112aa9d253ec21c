package io.ssgovern.spring.gateways;

import io.ssgovern.spring.balancer.Endpoint;
import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.calls.Attempts;
import io.ssgovern.spring.servers.ServerHook;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import org.springframework.cloud.gateway.server.mvc.filter.HttpHeadersFilter;
import org.springframework.core.annotation.Order;
import org.springframework.http.HttpHeaders;
import org.springframework.web.servlet.function.ServerRequest;

/**
 * Adds the balancer's headers to the requests that Spring Cloud Gateway's Web MVC server forwards.
 *
 * <p>That server hides the chosen instance from its filters. But it shows the request's attributes
 * to the balancer, so each request gets an attribute in which the balancer leaves its choice.
 */
@Order(ServerHook.EARLY)
final class MvcGatewayHook implements Filter, HttpHeadersFilter.RequestHttpHeadersFilter {
  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
      throws ServletException, IOException {
    Endpoint.Chosen chosen = new Endpoint.Chosen(request.getRemoteAddr());
    request.setAttribute(Endpoint.Chosen.ATTRIBUTE, chosen);
    try {
      chain.doFilter(request, new Unmarked((HttpServletResponse) response));
    } finally {
      chosen.end();
    }
  }

  @Override
  public HttpHeaders apply(HttpHeaders headers, ServerRequest request) {
    Endpoint.Chosen chosen = (Endpoint.Chosen) request.attributes().get(Endpoint.Chosen.ATTRIBUTE);
    return chosen == null || chosen.endpoint == null
        ? headers
        : Forwarding.headersFor(chosen.endpoint, headers);
  }

  /** Drops the mark of a failure late, because {@link MvcGatewayCalls} must still see it. */
  private static final class Unmarked extends HttpServletResponseWrapper {
    Unmarked(HttpServletResponse response) {
      super(response);
    }

    @Override
    public void addHeader(String name, String value) {
      if (!Attempts.MARK.equalsIgnoreCase(name)) {
        super.addHeader(name, value);
      }
    }
  }
}
