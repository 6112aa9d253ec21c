package io.ssgovern.spring.messages;

import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.threads.CallContextHolder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Headers;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.env.Environment;
import org.springframework.kafka.config.AbstractKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.core.ProducerPostProcessor;
import org.springframework.kafka.core.RoutingKafkaTemplate;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.RecordInterceptor;

/**
 * Passes the lane through the records of Spring for Apache Kafka.
 *
 * <p>It wraps producers, because the template of Boot 2 has no interceptor. A listener's lane lasts
 * until its error handler has finished, and never beyond one poll.
 */
public final class KafkaLanes extends MessageHook {
  private static final RecordInterceptor<?, ?> NO_RECORD_INTERCEPTOR = (record, consumer) -> record;
  private static final BatchInterceptor<?, ?> NO_BATCH_INTERCEPTOR = (records, consumer) -> records;

  private final MessageHeaders headers;
  private final MethodInterceptor receiving = this::receive;
  private final ProducerPostProcessor<Object, Object> sending = this::wrap;

  /** Creates no other bean, since it is a post-processor. */
  public KafkaLanes(ListableBeanFactory beans, Environment environment) {
    super(
        beans,
        LibraryInternals.KAFKA_INTERCEPTORS,
        AbstractKafkaListenerContainerFactory.class,
        AbstractMessageListenerContainer.class,
        KafkaListenerEndpointRegistry.class);
    headers = new MessageHeaders(environment);
  }

  @Override
  @SuppressWarnings("unchecked") // the wrapper reads no key and no value
  void hook(Object bean, String name) {
    if (bean instanceof KafkaTemplate && !(bean instanceof RoutingKafkaTemplate)) {
      hook(((KafkaTemplate<?, ?>) bean).getProducerFactory(), name);
    } else if (bean instanceof ProducerFactory) {
      ProducerFactory<Object, Object> factory = (ProducerFactory<Object, Object>) bean;
      if (!factory.getPostProcessors().contains(sending)) {
        factory.addPostProcessor(sending);
      }
      if (!factory.getPostProcessors().contains(sending)) {
        LOG.warn("the records of " + name + " lose their lane: it accepts no post-processor");
      }
    } else if (bean instanceof KafkaListenerEndpointRegistry) {
      ((KafkaListenerEndpointRegistry) bean)
          .getListenerContainers()
          .forEach(container -> hook(container, name));
    } else if (bean instanceof AbstractKafkaListenerContainerFactory
        || bean instanceof AbstractMessageListenerContainer) {
      intercept(bean, "recordInterceptor", RecordInterceptor.class, NO_RECORD_INTERCEPTOR);
      intercept(bean, "batchInterceptor", BatchInterceptor.class, NO_BATCH_INTERCEPTOR);
    }
  }

  /** A proxy forwards every method that some version of the library has. */
  private void intercept(Object bean, String field, Class<?> type, Object otherwise) {
    Object own = read(bean, field, type);
    if (!(own instanceof Advised && ((Advised) own).indexOf(receiving) >= 0)) {
      Object both = proxy(type, own == null ? otherwise : own, receiving);
      internals.write(bean, field, both);
    }
  }

  private Object receive(MethodInvocation call) throws Throwable {
    String method = call.getMethod().getName();
    if ("intercept".equals(method)) {
      Object given = call.getArguments()[0];
      List<Map<String, byte[]>> records = new ArrayList<>();
      for (Object record :
          given instanceof Iterable ? (Iterable<?>) given : Collections.singleton(given)) {
        records.add(mapOf(((ConsumerRecord<?, ?>) record).headers()));
      }
      CallContextHolder.swap(headers.toReceive(records));
    }
    try {
      return call.proceed();
    } finally {
      if ("afterRecord".equals(method) || "clearThreadState".equals(method)) {
        CallContextHolder.swap(null);
      }
    }
  }

  @SuppressWarnings("unchecked") // a proxy has no type arguments
  private Producer<Object, Object> wrap(Producer<Object, Object> producer) {
    return (Producer<Object, Object>) proxy(Producer.class, producer, this::send);
  }

  private Object send(MethodInvocation call) throws Throwable {
    if ("send".equals(call.getMethod().getName())) {
      call.getArguments()[0] = withLane((ProducerRecord<?, ?>) call.getArguments()[0]);
    }
    return call.proceed();
  }

  /** Returns a copy, because the application may send its record again in another lane. */
  private ProducerRecord<?, ?> withLane(ProducerRecord<?, ?> own) {
    ProducerRecord<?, ?> copy =
        new ProducerRecord<>(
            own.topic(), own.partition(), own.timestamp(), own.key(), own.value(), own.headers());
    headers
        .toSend(mapOf(own.headers()))
        .forEach(
            (name, value) ->
                copy.headers().remove(name).add(name, value.getBytes(StandardCharsets.UTF_8)));
    return copy;
  }

  private static Map<String, byte[]> mapOf(Headers all) {
    Map<String, byte[]> found = new LinkedHashMap<>();
    all.forEach(header -> found.put(header.key(), header.value()));
    return found;
  }

  private static Object proxy(Class<?> type, Object target, MethodInterceptor advice) {
    ProxyFactory proxies = new ProxyFactory(type, advice);
    proxies.setTarget(target);
    return proxies.getProxy(KafkaLanes.class.getClassLoader());
  }
}
