package io.ssgovern.spring.calls;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigInteger;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The keys by which a caller shows a service that it belongs to the cluster. Mirrors the SDK's
 * {@code sdk/calls/membership.py}.
 */
public final class Membership {
  public static final String HEADER = "ssg-member";

  private final String clusterKey;
  private final Map<String, String> keys = new ConcurrentHashMap<>();

  /** The cluster's key is empty until a node or the disk cache has supplied it. */
  public Membership(String clusterKey) {
    this.clusterKey = clusterKey;
  }

  /** Returns the key for calls to a service, or "". */
  public String keyOf(String service) {
    return clusterKey.isEmpty() ? "" : keys.computeIfAbsent(service, this::derive);
  }

  /** Whether a header, which may be null, holds the key of a service. */
  public boolean proves(String header, String service) {
    return header != null
        && !header.isEmpty()
        && MessageDigest.isEqual(header.getBytes(UTF_8), keyOf(service).getBytes(UTF_8));
  }

  private String derive(String service) {
    byte[] text = (clusterKey + "/" + service.toLowerCase(Locale.ROOT)).getBytes(UTF_8);
    try {
      BigInteger digest = new BigInteger(1, MessageDigest.getInstance("SHA-256").digest(text));
      return String.format("%032x", digest.shiftRight(128));
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("every JVM has SHA-256", e);
    }
  }
}
