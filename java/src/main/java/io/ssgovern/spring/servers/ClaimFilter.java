package io.ssgovern.spring.servers;

import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.tracing.TracingAgent;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletRequestWrapper;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Collections;
import java.util.Enumeration;
import java.util.List;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.web.filter.OncePerRequestFilter;

/** Removes an outside user's lane and caller before a tracing library can pass them on. */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class ClaimFilter extends OncePerRequestFilter {
  private final HeaderTrustPolicy claims;

  ClaimFilter(HeaderTrustPolicy claims) {
    this.claims = claims;
  }

  /** A gateway's route for all paths also forwards the dispatch to the error page. */
  @Override
  protected boolean shouldNotFilterErrorDispatch() {
    return false;
  }

  @Override
  protected boolean shouldNotFilterAsyncDispatch() {
    return false;
  }

  @Override
  protected void doFilterInternal(
      HttpServletRequest own, HttpServletResponse response, FilterChain chain)
      throws ServletException, IOException {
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
