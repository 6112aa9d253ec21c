package io.ssgovern.spring.clients;

import java.io.ByteArrayOutputStream;
import org.reactivestreams.Publisher;
import org.springframework.core.io.buffer.DataBuffer;
import reactor.core.publisher.Flux;

/**
 * Copies a reactive request's body while it is sent, because a stream can be read only once.
 *
 * <p>Nothing is read in advance, so a call that needs no retry is not delayed.
 */
public final class BodyCopy {
  /** A call with a longer body is not repeated. */
  private static final int BYTES_MAX = 1 << 20;

  /** Null if the body is not kept. */
  private ByteArrayOutputStream kept;

  private boolean isStarted;
  private byte[] whole;

  /** Whether another attempt can send the body: it is either unread, or copied whole. */
  public synchronized boolean isAvailable() {
    return !isStarted || whole != null;
  }

  /** Returns the copy, or null if there is no whole one. */
  public synchronized byte[] whole() {
    return whole;
  }

  /** Notes that the body is being read. */
  public synchronized void start(boolean isKept) {
    isStarted = true;
    kept = isKept ? new ByteArrayOutputStream() : null;
  }

  /** Returns the same buffers, and copies them as they pass. */
  public Flux<DataBuffer> copying(Publisher<? extends DataBuffer> body) {
    return Flux.<DataBuffer>from(body).doOnNext(this::add).doOnComplete(this::finish);
  }

  synchronized void finish() {
    if (kept != null) {
      whole = kept.toByteArray();
      kept = null;
    }
  }

  private synchronized void add(DataBuffer buffer) {
    if (kept == null || buffer.readableByteCount() > BYTES_MAX - kept.size()) {
      kept = null;
      return;
    }
    byte[] bytes = new byte[buffer.readableByteCount()];
    int position = buffer.readPosition();
    buffer.read(bytes).readPosition(position);
    kept.write(bytes, 0, bytes.length);
  }
}
