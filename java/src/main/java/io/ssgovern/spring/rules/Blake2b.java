package io.ssgovern.spring.rules;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/** The hash BLAKE2b (RFC 7693), which the SDK uses and the JDK lacks. */
public final class Blake2b {
  private static final int BLOCK = 128;
  private static final long[] IV = {
    0x6a09e667f3bcc908L, 0xbb67ae8584caa73bL, 0x3c6ef372fe94f82bL, 0xa54ff53a5f1d36f1L,
    0x510e527fade682d1L, 0x9b05688c2b3e6c1fL, 0x1f83d9abfb41bd6bL, 0x5be0cd19137e2179L
  };

  /** The order of a block's words in each round, one hexadecimal digit for each. */
  private static final long[] SIGMA = {
    0x0123456789abcdefL, 0xea489fd61c02b753L, 0xb8c052fdae367194L, 0x7931dcbe265a40f8L,
    0x905724afe1bc683dL, 0x2c6a0b834d75fe19L, 0xc51fed4a0763928bL, 0xdb7ec13950f4862aL,
    0x6fe9b308c2d714a5L, 0xa2847615fb9e3cd0L
  };

  private Blake2b() {}

  /** Returns the digest of a text's UTF-8 bytes. The salt has at most 16 bytes. */
  public static byte[] digest(String text, int sizeBytes, byte[] salt) {
    byte[] input = text.getBytes(StandardCharsets.UTF_8);
    ByteBuffer padded = littleEndian(Arrays.copyOf(input, input.length + BLOCK));
    ByteBuffer salted = littleEndian(Arrays.copyOf(salt, 16));
    long[] state = IV.clone();
    state[0] ^= 0x01010000 | sizeBytes; // no key
    state[4] ^= salted.getLong(0);
    state[5] ^= salted.getLong(8);
    for (int start = 0; start == 0 || start < input.length; start += BLOCK) {
      long[] v = Arrays.copyOf(state, 16);
      System.arraycopy(IV, 0, v, 8, 8);
      v[12] ^= Math.min(start + BLOCK, input.length);
      v[14] ^= start + BLOCK >= input.length ? -1 : 0;
      for (int step = 0; step < 12 * 8; step++) {
        int words = (int) (SIGMA[step / 8 % 10] >>> (56 - step % 8 * 8));
        long first = padded.getLong(start + 8 * (words >> 4 & 15));
        mix(v, step % 4, step / 4 % 2, first, padded.getLong(start + 8 * (words & 15)));
      }
      for (int i = 0; i < 8; i++) {
        state[i] ^= v[i] ^ v[i + 8];
      }
    }

    ByteBuffer digest = littleEndian(new byte[8 * state.length]);
    digest.asLongBuffer().put(state);
    return Arrays.copyOf(digest.array(), sizeBytes);
  }

  /** Returns a digest of 16 bytes in hexadecimal digits. */
  public static String hex(String text, byte[] salt) {
    StringBuilder digits = new StringBuilder();
    for (byte octet : digest(text, 16, salt)) {
      digits
          .append(Character.forDigit(octet >> 4 & 15, 16))
          .append(Character.forDigit(octet & 15, 16));
    }
    return digits.toString();
  }

  private static ByteBuffer littleEndian(byte[] bytes) {
    return ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
  }

  /** Mixes a column of the 4 by 4 words, or with a slope of 1 a diagonal. */
  private static void mix(long[] v, int a, int slope, long first, long second) {
    final int b = 4 + (a + slope) % 4;
    final int c = 8 + (a + 2 * slope) % 4;
    final int d = 12 + (a + 3 * slope) % 4;
    v[a] += v[b] + first;
    v[d] = Long.rotateRight(v[d] ^ v[a], 32);
    v[c] += v[d];
    v[b] = Long.rotateRight(v[b] ^ v[c], 24);
    v[a] += v[b] + second;
    v[d] = Long.rotateRight(v[d] ^ v[a], 16);
    v[c] += v[d];
    v[b] = Long.rotateRight(v[b] ^ v[c], 63);
  }
}
