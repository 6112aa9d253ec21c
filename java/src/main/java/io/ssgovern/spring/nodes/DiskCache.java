package io.ssgovern.spring.nodes;

import io.ssgovern.spring.json.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.StandardCopyOption;
import java.util.UUID;
import java.util.function.Function;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.env.Environment;

/**
 * Keeps the last answers of the nodes, for a process that starts while no node answers.
 *
 * <p>A file is replaced whole, so processes can share a directory. No failure here fails a call.
 */
public final class DiskCache {
  private static final Log LOG = LogFactory.getLog(DiskCache.class);

  private final Path directory;
  private boolean isFailing;
  private boolean isClosed;

  /** An empty root turns the cache off. Files are shared only by processes of the same scope. */
  public DiskCache(String root, String scope) {
    directory = root.isEmpty() ? null : Paths.get(root).resolve(digest(scope));
  }

  /** Returns the root for an application that does not set {@code ssgovern.cache-dir}. */
  public static String defaultRoot(Environment environment) {
    String shared = environment.getProperty("SS_GOVERN_CACHE_DIR", "").trim();
    String home = System.getProperty("user.home") + "/.cache/ss-govern";
    return "off".equalsIgnoreCase(shared) ? "" : (shared.isEmpty() ? home : shared) + "/spring";
  }

  /** Returns null if nothing usable is stored. */
  public <T> T read(String name, Function<Json, T> convert) {
    if (directory == null) {
      return null;
    }
    try {
      byte[] stored = Files.readAllBytes(fileOf(name));
      return convert.apply(Json.parse(new String(stored, StandardCharsets.UTF_8)));
    } catch (NoSuchFileException neverWritten) {
      return null;
    } catch (IOException | RuntimeException e) {
      LOG.warn("ignoring " + fileOf(name) + ", which cannot be read: " + e);
      return null;
    }
  }

  /** Waits for a write in progress, so that a stopping process leaves no draft behind. */
  synchronized void close() {
    isClosed = true;
  }

  /** Stores a value as JSON. A failure is only logged. */
  public synchronized void write(String name, Object value) {
    if (directory == null || isClosed) {
      return;
    }
    try {
      // Only its owner can read a temporary file.
      Path draft = Files.createTempFile(Files.createDirectories(directory), null, null);
      try {
        Files.write(draft, Json.write(value).getBytes(StandardCharsets.UTF_8));
        Files.move(draft, fileOf(name), StandardCopyOption.ATOMIC_MOVE);
      } finally {
        Files.deleteIfExists(draft);
      }
      isFailing = false;
    } catch (IOException e) {
      if (!isFailing) {
        LOG.warn("cannot cache instances for a start without nodes; set ssgovern.cache-dir: " + e);
      }
      isFailing = true;
    }
  }

  private Path fileOf(String name) {
    return directory.resolve(digest(name) + ".json");
  }

  /** Names can be longer than a file's, and can differ only in case. */
  private static String digest(String text) {
    return UUID.nameUUIDFromBytes(text.getBytes(StandardCharsets.UTF_8)).toString();
  }
}
