package io.ssgovern.spring.records;

import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/**
 * Writes one protobuf message. Applications have other versions of protobuf's library, or none.
 *
 * <p>A number of 0 and an empty text are left out, as in proto3. Messages that are written one
 * after the other are read as one.
 */
public final class Proto {
  private static final int FIXED_64 = 1;
  private static final int DELIMITED = 2;

  private final ByteArrayOutputStream out = new ByteArrayOutputStream();

  /** Writes an integer of any type that is not {@code sint} or {@code fixed}. */
  public Proto number(int field, long value) {
    return value == 0 ? this : varint(field << 3).varint(value);
  }

  public Proto flag(int field, boolean value) {
    return number(field, value ? 1 : 0);
  }

  /** Writes a {@code fixed64}, even if it is 0. */
  public Proto fixed(int field, long value) {
    varint(field << 3 | FIXED_64);
    for (int shift = 0; shift < Long.SIZE; shift += Byte.SIZE) {
      out.write((int) (value >>> shift));
    }
    return this;
  }

  /** Writes a {@code double}, even if it is 0. */
  public Proto real(int field, double value) {
    return fixed(field, Double.doubleToLongBits(value));
  }

  public Proto text(int field, String value) {
    return value.isEmpty() ? this : bytes(field, value.getBytes(StandardCharsets.UTF_8));
  }

  /** Writes a map of texts, without the members whose value is null or empty. */
  public Proto texts(int field, Map<String, ?> members) {
    members.forEach(
        (name, value) -> {
          if (value != null && !"".equals(value)) {
            message(field, new Proto().text(1, name).text(2, value.toString()));
          }
        });
    return this;
  }

  public Proto message(int field, Proto value) {
    return bytes(field, value.toBytes());
  }

  public Proto bytes(int field, byte[] value) {
    return varint(field << 3 | DELIMITED).varint(value.length).fields(value);
  }

  /** Appends fields that are already encoded. */
  public Proto fields(byte[] encoded) {
    out.write(encoded, 0, encoded.length);
    return this;
  }

  /** Writes a number without a tag, as in a packed list. */
  public Proto varint(long value) {
    long rest = value;
    for (; (rest & ~0x7fL) != 0; rest >>>= 7) {
      out.write((int) rest & 0x7f | 0x80);
    }
    out.write((int) rest);
    return this;
  }

  public byte[] toBytes() {
    return out.toByteArray();
  }
}
