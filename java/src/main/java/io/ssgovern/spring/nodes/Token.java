package io.ssgovern.spring.nodes;

import io.ssgovern.spring.SsGovernProperties;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.env.Environment;

/**
 * The token for the nodes, which follows the replacement of its file.
 *
 * <p>Invariant: a file that cannot be read, or whose token the nodes reject, leaves the last
 * accepted token in use. No message contains a token.
 */
public final class Token {
  static final String VARIABLE = "SS_GOVERN_TOKEN";
  static final String FILE_VARIABLE = "SS_GOVERN_TOKEN_FILE";

  private static final Log LOG = LogFactory.getLog(Token.class);
  private static final long CHECK_NS = TimeUnit.SECONDS.toNanos(1);

  /** The pause before a rejected token is tried again, because nodes audit each rejection. */
  private static final long REJECTED_NS = TimeUnit.SECONDS.toNanos(10);

  /** Null unless the token has a file that can be read again. */
  private final Path file;

  private String current;
  private String accepted;
  private long nextCheckNs = System.nanoTime();
  private String warned = "";

  /** {@code origin} names the setting or variable that holds the token. */
  public Token(String origin, String token) {
    this(checked(origin, token), (Path) null);
  }

  private Token(String token, Path file) {
    this.file = file;
    current = token;
    accepted = token;
  }

  /** Returns the token of the setting, or else of the variables, in the command's order. */
  public static Token of(SsGovernProperties settings, Environment environment) {
    if (settings.token() != null) {
      return new Token("ssgovern.token", settings.token());
    }
    String exported = environment.getProperty(VARIABLE, "").trim();
    String name = environment.getProperty(FILE_VARIABLE, "");
    if (!exported.isEmpty() || name.isEmpty()) {
      return new Token(VARIABLE, exported);
    }
    Path file = Paths.get(name).toAbsolutePath();
    // A pipe can be read only once.
    return new Token(read(file), Files.isRegularFile(file) ? file : null);
  }

  /** Returns a warning if the variable hides the token's file, and else an empty text. */
  public static String warning(SsGovernProperties settings, Environment environment) {
    boolean isHidden =
        settings.token() == null
            && !environment.getProperty(VARIABLE, "").trim().isEmpty()
            && !environment.getProperty(FILE_VARIABLE, "").isEmpty();
    return isHidden
        ? "SS_GOVERN_TOKEN_FILE is ignored, because SS_GOVERN_TOKEN is set too: this application"
            + " has the rights of that token. To use the file, unset SS_GOVERN_TOKEN"
        : "";
  }

  /** Returns the token for the next request. It is empty if there is none. */
  public synchronized String current() {
    if (file != null && System.nanoTime() - nextCheckNs >= 0) {
      nextCheckNs = System.nanoTime() + CHECK_NS;
      try {
        current = read(file);
      } catch (IllegalArgumentException e) {
        warnOnce(e.getMessage() + "; the previous token stays in use");
      }
    }
    return current;
  }

  /** Whether both have the same token now, and will have after a replacement of the file. */
  boolean isSameAs(Token other) {
    return file == null
        ? other.file == null && current().equals(other.current())
        : file.equals(other.file);
  }

  synchronized void onAccepted(String token) {
    if (token.equals(current) && !token.equals(accepted)) {
      accepted = token;
      warned = "";
      LOG.info("using the new token in " + file);
    }
  }

  /** Returns whether there is an earlier token with which to repeat the request. */
  synchronized boolean onRejected(String token) {
    if (token.equals(accepted)) {
      return false;
    }
    current = accepted;
    nextCheckNs = System.nanoTime() + REJECTED_NS;
    warnOnce("the new token in " + file + " was not accepted, so the old one stays in use");
    return true;
  }

  private void warnOnce(String warning) {
    if (!warning.equals(warned)) {
      warned = warning;
      LOG.warn(warning);
    }
  }

  private static String read(Path file) {
    String origin = FILE_VARIABLE + "=" + file;
    try {
      String text = new String(Files.readAllBytes(file), StandardCharsets.UTF_8);
      // Editors on Windows write a byte order mark.
      String token = checked(origin, text.indexOf(0xfeff) == 0 ? text.substring(1) : text);
      if (token.isEmpty()) {
        throw new IllegalArgumentException(origin + " holds no token");
      }
      return token;
    } catch (IOException e) {
      throw new IllegalArgumentException(origin + " cannot be read: " + e, e);
    }
  }

  private static String checked(String origin, String token) {
    if (!token.trim().matches("[!-~]*")) {
      // The JDK's own complaint would quote the header.
      throw new IllegalArgumentException(origin + " has characters that no token has");
    }
    return token.trim();
  }
}
