package io.ssgovern.spring.messages;

import io.ssgovern.spring.calls.CallContext;
import io.ssgovern.spring.internals.LibraryInternals;
import io.ssgovern.spring.threads.CallContextHolder;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessagePostProcessor;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.core.MessagePropertiesBuilder;
import org.springframework.amqp.rabbit.config.AbstractRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.core.BatchingRabbitTemplate;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry;
import org.springframework.amqp.rabbit.listener.adapter.AbstractAdaptableMessageListener;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.env.Environment;
import org.springframework.util.ObjectUtils;

/**
 * Passes the lane through the messages of Spring AMQP.
 *
 * <p>Its advice is a listener's first, so that retries and their recoverer run in the lane too.
 */
public final class RabbitLanes extends MessageHook {
  private static final String REPLY_PROCESSORS = "beforeSendReplyPostProcessors";

  private final MessageHeaders headers;
  private final MethodInterceptor receiving = this::receive;
  private final MessagePostProcessor sending = this::withLane;

  /** Creates no other bean, since it is a post-processor. */
  public RabbitLanes(ListableBeanFactory beans, Environment environment) {
    super(
        beans,
        LibraryInternals.RABBIT_ADVICE,
        RabbitTemplate.class,
        AbstractRabbitListenerContainerFactory.class,
        AbstractMessageListenerContainer.class,
        RabbitListenerEndpointRegistry.class);
    headers = new MessageHeaders(environment);
  }

  @Override
  void hook(Object bean, String name) {
    if (bean instanceof BatchingRabbitTemplate) {
      LOG.warn("the messages of " + name + " lose their lane: a batch has one set of headers");
    } else if (bean instanceof RabbitTemplate) {
      Collection<?> own = read(bean, "beforePublishPostProcessors", Collection.class);
      if (own == null || !own.contains(sending)) {
        ((RabbitTemplate) bean).addBeforePublishPostProcessors(sending);
      }
    } else if (bean instanceof RabbitListenerEndpointRegistry) {
      ((RabbitListenerEndpointRegistry) bean)
          .getListenerContainers()
          .forEach(container -> hook(container, name));
    } else if (bean instanceof AbstractRabbitListenerContainerFactory) {
      prepend(bean, "adviceChain", Advice[].class, receiving);
      prepend(bean, REPLY_PROCESSORS, MessagePostProcessor[].class, sending);
    } else if (bean instanceof AbstractMessageListenerContainer) {
      if (prepend(bean, "adviceChain", Advice[].class, receiving)) {
        // A container that is initialized has already built its proxy from the chain.
        internals.call(bean, "initializeProxy", read(bean, "delegate", Object.class));
      }
      hook(read(bean, "messageListener", Object.class), name);
    } else if (bean instanceof AbstractAdaptableMessageListener) {
      prepend(bean, REPLY_PROCESSORS, MessagePostProcessor[].class, sending);
    }
  }

  /** Returns false if the array already has the element. */
  private <T> boolean prepend(Object bean, String field, Class<T[]> type, T ours) {
    T[] own = read(bean, field, type);
    if (ObjectUtils.containsElement(own, ours)) {
      return false;
    }
    List<T> both = new ArrayList<>(Collections.singleton(ours));
    if (own != null) {
      Collections.addAll(both, own);
    }
    internals.write(bean, field, Arrays.copyOf(both.toArray(), both.size(), type));
    return true;
  }

  /** The arguments are the channel, and a message or a list of messages. */
  private Object receive(MethodInvocation call) throws Throwable {
    if (!"invokeListener".equals(call.getMethod().getName())) {
      return call.proceed();
    }
    Object given = call.getArguments()[1];
    List<Map<String, Object>> messages = new ArrayList<>();
    for (Object element : given instanceof List ? (List<?>) given : Collections.singleton(given)) {
      messages.add(((Message) element).getMessageProperties().getHeaders());
    }
    CallContext before = CallContextHolder.swap(headers.toReceive(messages));
    try {
      return call.proceed();
    } finally {
      CallContextHolder.swap(before);
    }
  }

  /** Returns a copy, because the application may send its message again in another lane. */
  private Message withLane(Message message) {
    MessageProperties own = message.getMessageProperties();
    MessageProperties copy = new Copy(own);
    MessagePropertiesBuilder.fromProperties(copy).copyProperties(own);
    headers.toSend(own.getHeaders()).forEach(copy::setHeader);
    return new Message(message.getBody(), copy);
  }

  /** A template writes the user id into the original, after its post-processors have run. */
  private static final class Copy extends MessageProperties {
    private static final long serialVersionUID = 1;

    private final MessageProperties original;

    Copy(MessageProperties original) {
      this.original = original;
    }

    @Override
    public String getUserId() {
      return super.getUserId() == null ? original.getUserId() : super.getUserId();
    }
  }
}
