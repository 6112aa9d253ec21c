package io.ssgovern.spring.servers;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.http.server.PathContainer;
import org.springframework.web.util.pattern.PathPattern;
import org.springframework.web.util.pattern.PathPatternParser;
import org.springframework.web.util.pattern.PatternParseException;

/** The routes that have served a request, for naming the refused ones, which Spring never maps. */
final class KnownRoutes {
  private static final int ROUTES_MAX = 2_000;

  private final Map<String, Optional<PathPattern>> routes = new ConcurrentHashMap<>();

  /** Returns its argument, which may be null. */
  String add(String route) {
    if (route != null && !routes.containsKey(route) && routes.size() < ROUTES_MAX) {
      routes.put(route, parsed(route));
    }
    return route;
  }

  /** Returns the most specific route that fits a path, or null. */
  String find(String path) {
    if (routes.containsKey(path)) {
      return path;
    }
    // The path is decoded already.
    PathContainer parts = PathContainer.parsePath(path.replace("%", "%25"));
    return routes.values().stream()
        .filter(route -> route.isPresent() && route.get().matches(parts))
        .map(Optional::get)
        .min(PathPattern.SPECIFICITY_COMPARATOR)
        .map(PathPattern::getPatternString)
        .orElse(null);
  }

  private static Optional<PathPattern> parsed(String route) {
    try {
      return Optional.of(PathPatternParser.defaultInstance.parse(route));
    } catch (PatternParseException onlyForAntPathMatcher) {
      return Optional.empty();
    }
  }
}
