package io.ssgovern.spring.servers;

import io.ssgovern.spring.balancer.Forwarding;
import io.ssgovern.spring.tracing.TracingAgent;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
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

/** Removes a servlet request's claim of a lane before a tracing library can pass it on. */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class UntrustedLaneFilter extends OncePerRequestFilter {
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
    boolean mayClaim = own.getHeader("baggage") != null || own.getHeader("service-lane") != null;
    Runnable restore = TracingAgent.hideLane();
    try {
      chain.doFilter(mayClaim ? new WithoutLane(own) : own, response);
    } finally {
      restore.run();
    }
  }

  private static final class WithoutLane extends HttpServletRequestWrapper {
    WithoutLane(HttpServletRequest request) {
      super(request);
    }

    @Override
    public Enumeration<String> getHeaders(String name) {
      List<String> values = Collections.list(super.getHeaders(name));
      return Collections.enumeration(Forwarding.withoutLane(name, values));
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
