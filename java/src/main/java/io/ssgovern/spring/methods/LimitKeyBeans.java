package io.ssgovern.spring.methods;

import io.ssgovern.spring.LimitKey;
import io.ssgovern.spring.calls.KeySources;
import io.ssgovern.spring.rules.Facts;
import java.util.Locale;
import org.springframework.beans.factory.ListableBeanFactory;

/** Shows requests to the application's beans of the type {@link LimitKey}. */
final class LimitKeyBeans implements LimitKey.Request {
  private final Facts.Message message;

  private LimitKeyBeans(Facts.Message message) {
    this.message = message;
  }

  /** Creates the beans now, so that no request waits for that. */
  static void addTo(KeySources keys, ListableBeanFactory beans) {
    beans
        .getBeansOfType(LimitKey.class)
        .forEach((name, bean) ->
            keys.addFunction(name, facts -> bean.of(new LimitKeyBeans(facts.message))));
  }

  @Override
  public String method() {
    return Facts.present(message.method);
  }

  @Override
  public String path() {
    return Facts.present(message.mappedPath());
  }

  @Override
  public String rpc() {
    return Facts.present(message.rpc());
  }

  @Override
  public String ip() {
    return Facts.present(message.ip);
  }

  @Override
  public String header(String name) {
    return message.header(name.toLowerCase(Locale.ROOT));
  }

  @Override
  public String query(String name) {
    return message.parameter(name);
  }

  @Override
  public String cookie(String name) {
    return message.cookie(name);
  }
}
