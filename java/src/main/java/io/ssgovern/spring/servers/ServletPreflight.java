package io.ssgovern.spring.servers;

import jakarta.servlet.FilterChain;
import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.WriteListener;
import jakarta.servlet.http.Cookie;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringReader;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A refused servlet request, which appears as its own preflight. See {@link Preflights}. */
final class ServletPreflight extends HttpServletRequestWrapper {
  private final Map<String, String> headers;
  private final Map<String, String[]> parameters;

  private ServletPreflight(HttpServletRequest refused) {
    super(refused);
    headers = Preflights.headersFor(refused.getMethod(), refused::getHeader);
    parameters = Preflights.parametersOf(refused.getQueryString());
  }

  /** Whether a request is a preflight that reaches no handler. */
  static boolean isFree(HttpServletRequest request) {
    return Preflights.isPreflight(request.getMethod(), request::getHeader) && isSprings(request);
  }

  /** Any other servlet may treat a preflight as an ordinary request. */
  private static boolean isSprings(HttpServletRequest request) {
    return "dispatcherServlet".equals(request.getHttpServletMapping().getServletName());
  }

  /** Gives a refusal the CORS headers of the application, and leaves all else as it was. */
  static void addCors(HttpServletRequest request, HttpServletResponse response, FilterChain chain) {
    if (request.getHeader("origin") == null
        || response.containsHeader(Preflights.ALLOW_ORIGIN)
        || !isSprings(request)) {
      return;
    }
    Map<String, List<String>> before = new LinkedHashMap<>();
    response
        .getHeaderNames()
        .forEach(name -> before.put(name, new ArrayList<>(response.getHeaders(name))));
    List<String> attributes = Collections.list(request.getAttributeNames());
    try {
      chain.doFilter(new ServletPreflight(request), new Unsent(response));
    } catch (ServletException | IOException | RuntimeException e) {
      Preflights.onFailure(e);
    }
    Collections.list(request.getAttributeNames()).stream()
        .filter(attribute -> !attributes.contains(attribute))
        .forEach(request::removeAttribute);
    final Map<String, String> granted = Preflights.granted(response::getHeader);
    response.reset();
    // Jetty keeps some headers in a reset.
    before.keySet().removeIf(response::containsHeader);
    before.forEach((name, values) -> values.forEach(value -> response.addHeader(name, value)));
    granted.forEach(response::addHeader);
  }

  @Override
  public String getMethod() {
    return "OPTIONS";
  }

  @Override
  public String getHeader(String name) {
    return headers.get(name);
  }

  @Override
  public Enumeration<String> getHeaders(String name) {
    String value = headers.get(name);
    return Collections.enumeration(
        value == null ? Collections.emptyList() : Collections.singletonList(value));
  }

  @Override
  public Enumeration<String> getHeaderNames() {
    return Collections.enumeration(headers.keySet());
  }

  @Override
  public Cookie[] getCookies() {
    return null;
  }

  @Override
  public String getContentType() {
    return null;
  }

  @Override
  public String getParameter(String name) {
    return parameters.containsKey(name) ? parameters.get(name)[0] : null;
  }

  @Override
  public String[] getParameterValues(String name) {
    return parameters.get(name);
  }

  @Override
  public Map<String, String[]> getParameterMap() {
    return parameters;
  }

  @Override
  public BufferedReader getReader() {
    return new BufferedReader(new StringReader(""));
  }

  @Override
  public ServletInputStream getInputStream() {
    return new ServletInputStream() {
      @Override
      public int read() {
        return -1;
      }

      @Override
      public boolean isFinished() {
        return true;
      }

      @Override
      public boolean isReady() {
        return true;
      }

      @Override
      public void setReadListener(ReadListener listener) {}
    };
  }

  /** Accepts headers, and drops everything that would commit the response. */
  private static final class Unsent extends HttpServletResponseWrapper {
    Unsent(HttpServletResponse response) {
      super(response);
    }

    @Override
    public void sendError(int status) {}

    @Override
    public void sendError(int status, String message) {}

    @Override
    public void sendRedirect(String location) {}

    @Override
    public void flushBuffer() {}

    @Override
    public PrintWriter getWriter() {
      return new PrintWriter(new StringWriter());
    }

    @Override
    public ServletOutputStream getOutputStream() {
      return new ServletOutputStream() {
        @Override
        public void write(int dropped) {}

        @Override
        public boolean isReady() {
          return true;
        }

        @Override
        public void setWriteListener(WriteListener listener) {}
      };
    }
  }
}
