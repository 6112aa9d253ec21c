package io.ssgovern.spring.rules;

import io.ssgovern.spring.json.Json;
import java.util.Base64;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;

/** A response that stands in for that of a service. */
public final class Answer {
  public final int status;

  /** The names are in lower case. */
  public final Map<String, String> headers;

  public final byte[] body;

  /** Keeps the headers and the body without copying them. */
  public Answer(int status, Map<String, String> headers, byte[] body) {
    this.status = status;
    this.headers = headers;
    this.body = body;
  }

  /** Returns an answer without headers and body. */
  public static Answer of(int status) {
    return new Answer(status, Collections.emptyMap(), new byte[0]);
  }

  /** Returns null for a rule that has no answer. */
  static Answer read(Json answer) {
    return answer.isNull()
        ? null
        : new Answer(
            (int) answer.number("status"),
            answer.get("headers").map(Json::text),
            Base64.getDecoder().decode(answer.text("body")));
  }

  /** Returns this answer with one more header, unless it has one of that name. */
  public Answer with(String name, String value) {
    Map<String, String> more = new LinkedHashMap<>(headers);
    more.putIfAbsent(name, value);
    return new Answer(status, more, body);
  }
}
