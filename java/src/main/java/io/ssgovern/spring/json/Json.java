package io.ssgovern.spring.json;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.json.JsonReadFeature;
import com.fasterxml.jackson.core.json.JsonWriteFeature;
import java.io.IOException;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.stream.Collectors;

/** A JSON value. Every number is a double. */
public final class Json {
  /** Nodes write an infinite number as Python does, and the disk cache must keep it a number. */
  private static final JsonFactory JACKSON =
      JsonFactory.builder()
          .enable(JsonReadFeature.ALLOW_NON_NUMERIC_NUMBERS)
          .disable(JsonWriteFeature.WRITE_NAN_AS_STRINGS)
          .build();

  public final Object value;

  public Json(Object value) {
    this.value = value;
  }

  /** Throws IllegalArgumentException if the text is no JSON. */
  public static Json parse(String text) {
    try (JsonParser parser = JACKSON.createParser(text)) {
      if (parser.nextToken() == null) {
        throw new IllegalArgumentException("malformed JSON: the text is empty");
      }
      return read(parser);
    } catch (IOException e) {
      // Jackson's message quotes the text, which may be a secret item.
      throw new IllegalArgumentException("malformed JSON");
    }
  }

  private static Json read(JsonParser parser) throws IOException {
    switch (parser.currentToken()) {
      case START_OBJECT:
        Map<String, Json> members = new LinkedHashMap<>();
        for (String name = parser.nextFieldName(); name != null; name = parser.nextFieldName()) {
          parser.nextToken();
          members.put(name, read(parser));
        }
        return new Json(members);
      case START_ARRAY:
        List<Json> elements = new ArrayList<>();
        while (parser.nextToken() != JsonToken.END_ARRAY) {
          elements.add(read(parser));
        }
        return new Json(elements);
      case VALUE_STRING:
        return new Json(parser.getText());
      case VALUE_TRUE:
      case VALUE_FALSE:
        return new Json(parser.getBooleanValue());
      case VALUE_NULL:
        return new Json(null);
      default:
        return new Json(parser.getDoubleValue());
    }
  }

  /** Returns a map of names and values, which alternate. */
  public static Map<String, Object> object(Object... members) {
    Map<String, Object> map = new LinkedHashMap<>();
    for (int index = 0; index < members.length; index += 2) {
      map.put((String) members[index], members[index + 1]);
    }
    return map;
  }

  /** Encodes parsed values, maps, collections, strings, numbers and booleans. */
  public static String write(Object value) {
    StringWriter text = new StringWriter();
    try (JsonGenerator generator = JACKSON.createGenerator(text)) {
      write(value, generator);
    } catch (IOException e) {
      throw new IllegalArgumentException(e);
    }
    return text.toString();
  }

  private static void write(Object value, JsonGenerator generator) throws IOException {
    if (value instanceof Json) {
      write(((Json) value).value, generator);
    } else if (value instanceof Map) {
      generator.writeStartObject();
      for (Map.Entry<?, ?> member : ((Map<?, ?>) value).entrySet()) {
        generator.writeFieldName((String) member.getKey());
        write(member.getValue(), generator);
      }
      generator.writeEndObject();
    } else if (value instanceof Collection) {
      generator.writeStartArray();
      for (Object element : (Collection<?>) value) {
        write(element, generator);
      }
      generator.writeEndArray();
    } else if (value instanceof Double && (Double) value == ((Double) value).longValue()) {
      generator.writeNumber(((Double) value).longValue());
    } else {
      generator.writeObject(value);
    }
  }

  public Json get(String name) {
    Object found = value instanceof Map ? ((Map<?, ?>) value).get(name) : null;
    return found == null ? new Json(null) : (Json) found;
  }

  public boolean isNull() {
    return value == null;
  }

  public String text() {
    return value == null ? "" : (String) value;
  }

  public String text(String name) {
    return get(name).text();
  }

  public double number(String name) {
    return (Double) get(name).value;
  }

  /** Returns a member that may be null or absent. */
  public double number(String name, double otherwise) {
    return get(name).isNull() ? otherwise : number(name);
  }

  public boolean flag(String name) {
    return Boolean.TRUE.equals(get(name).value);
  }

  /** Converts the elements of an array. Any other value has none. */
  public <T> List<T> list(Function<Json, T> read) {
    return value instanceof List
        ? ((List<?>) value).stream().map(Json.class::cast).map(read).collect(Collectors.toList())
        : Collections.emptyList();
  }

  /** Converts the members of an object. Any other value has none. */
  public <T> Map<String, T> map(Function<Json, T> read) {
    Map<String, T> found = new LinkedHashMap<>();
    if (value instanceof Map) {
      ((Map<?, ?>) value)
          .forEach((name, element) -> found.put((String) name, read.apply((Json) element)));
    }
    return found;
  }
}
