package io.ssgovern.spring.databases;

import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The system and the first address in a JDBC URL, without anything that may be a credential. */
final class JdbcUrl {
  private static final Pattern SYSTEM =
      Pattern.compile(
          ":(postgresql|mysql|mariadb|sqlserver|oracle|db2|clickhouse|h2|hsqldb|derby|sqlite"
              + "|duckdb)(?=:)");
  private static final String HOST =
      "([\\w.-]{1,100}|\\[[0-9a-fA-F:]{2,45}\\])(?::([0-9]{1,5}))?(?=[/,\\\\:]|\\z)";

  /** Credentials end at the last @, unless that is in quotes or in a list of properties. */
  private static final Pattern ADDRESS =
      Pattern.compile("jdbc:(?:[\\w-]++:)++(?:[^(\"]*@(?!.*@)(?:\\w*+:?//)?|//(?!.*@))" + HOST);

  final String system;

  /** Empty for a file, and for a form that this class does not know. */
  final String address;

  JdbcUrl(String url) {
    String withoutProperties = url.split("[?;]", 2)[0];
    Matcher named = SYSTEM.matcher(withoutProperties.toLowerCase(Locale.ROOT));
    system = named.find() ? named.group(1).replace("sqlserver", "mssql") : "other_sql";
    Matcher place = ADDRESS.matcher(withoutProperties);
    if (place.lookingAt()) {
      String port = place.group(2) == null ? defaultPort(system) : place.group(2);
      address = place.group(1) + (port.isEmpty() ? "" : ":" + port);
    } else {
      address = "";
    }
  }

  private static String defaultPort(String system) {
    switch (system) {
      case "postgresql":
        return "5432";
      case "mysql":
      case "mariadb":
        return "3306";
      case "mssql":
        return "1433";
      case "oracle":
        return "1521";
      default:
        return "";
    }
  }
}
