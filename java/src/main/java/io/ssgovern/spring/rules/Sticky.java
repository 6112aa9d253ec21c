package io.ssgovern.spring.rules;

import java.nio.ByteBuffer;

/** Maps a key to the same point as the SDK does. */
public final class Sticky {
  private Sticky() {}

  /** Returns a point in [0, 1). */
  public static double point(String value, String salt) {
    byte[] digest = Blake2b.digest(salt + '\0' + value, 4, new byte[0]);
    return Integer.toUnsignedLong(ByteBuffer.wrap(digest).getInt()) / 0x1p32;
  }
}
