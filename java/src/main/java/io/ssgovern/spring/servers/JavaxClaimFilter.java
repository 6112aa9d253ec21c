package io.ssgovern.spring.servers;

import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.tracing.TracingAgent;
import java.io.IOException;
import java.util.Collections;
import java.util.Enumeration;
import java.util.List;
import javax.servlet.Filter;
import javax.servlet.FilterChain;
import javax.servlet.ServletException;
import javax.servlet.ServletRequest;
import javax.servlet.ServletRequestWrapper;
import javax.servlet.ServletResponse;
import javax.servlet.http.HttpServletRequest;
import javax.servlet.http.HttpServletRequestWrapper;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;

/** Removes an outside user's lane and caller under Spring 5, which has no Web MVC gateway. */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class JavaxClaimFilter implements Filter {
  private final HeaderTrustPolicy claims;

  JavaxClaimFilter(HeaderTrustPolicy claims) {
    this.claims = claims;
  }

  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
      throws ServletException, IOException {
    HttpServletRequest own = (HttpServletRequest) request;
    // Spring's ForwardedHeaderFilter hides the proxy's headers, and believes a forged address.
    ServletRequest inner = own;
    while (inner instanceof ServletRequestWrapper) {
      inner = ((ServletRequestWrapper) inner).getRequest();
    }
    HttpServletRequest received = (HttpServletRequest) inner;
    if (!claims.rejects(received::getHeader, received.getRemoteAddr(), received::getProtocol)) {
      chain.doFilter(own, response);
      return;
    }
    Runnable restore = TracingAgent.hideLane();
    try {
      chain.doFilter(new WithoutClaims(own), response);
    } finally {
      restore.run();
    }
  }

  private static final class WithoutClaims extends HttpServletRequestWrapper {
    WithoutClaims(HttpServletRequest request) {
      super(request);
    }

    @Override
    public Enumeration<String> getHeaders(String name) {
      List<String> values = Collections.list(super.getHeaders(name));
      return Collections.enumeration(Forwarding.withoutClaims(name, values));
    }

    @Override
    public String getHeader(String name) {
      Enumeration<String> values = getHeaders(name);
      return values.hasMoreElements() ? values.nextElement() : null;
    }

    @Override
    public Enumeration<String> getHeaderNames() {
      List<String> names = Collections.list(super.getHeaderNames());
      names.removeIf(name -> getHeader(name) == null);
      return Collections.enumeration(names);
    }
  }
}
