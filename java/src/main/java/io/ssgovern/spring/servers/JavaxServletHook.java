package io.ssgovern.spring.servers;

import io.ssgovern.spring.SsGovernProperties;
import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.nodes.Follower;
import io.ssgovern.spring.registry.Registrar;
import io.ssgovern.spring.rules.Facts;
import io.ssgovern.spring.threads.CallableLanes;
import io.ssgovern.spring.threads.Current;
import java.io.IOException;
import java.util.Collections;
import javax.servlet.Filter;
import javax.servlet.FilterChain;
import javax.servlet.ServletException;
import javax.servlet.ServletRequest;
import javax.servlet.ServletResponse;
import javax.servlet.http.HttpServletRequest;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.core.annotation.Order;

/** Reads the lane of a servlet request under Spring 5. */
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@Order(ServerHook.EARLY)
final class JavaxServletHook extends ServerHook implements Filter {
  JavaxServletHook(Follower follower, Registrar registrar, SsGovernProperties settings) {
    super(follower, registrar, settings);
  }

  @Override
  public void doFilter(ServletRequest plain, ServletResponse response, FilterChain chain)
      throws ServletException, IOException {
    HttpServletRequest request = (HttpServletRequest) plain;
    Facts.Message message =
        new Facts.Message(
            request.getMethod(),
            Facts.unquote(request.getRequestURI()),
            request.getQueryString(),
            request.getRemoteAddr(),
            name -> Collections.list(request.getHeaders(name)));
    CallContext before = Current.swap(CallableLanes.follow(request, admit(message)));
    try {
      chain.doFilter(request, response);
    } finally {
      Current.swap(before);
    }
  }
}
