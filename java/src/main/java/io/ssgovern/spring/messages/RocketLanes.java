package io.ssgovern.spring.messages;

import io.ssgovern.spring.threads.CallContextHolder;
import java.util.Collections;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.hook.ConsumeMessageContext;
import org.apache.rocketmq.client.hook.ConsumeMessageHook;
import org.apache.rocketmq.client.hook.SendMessageContext;
import org.apache.rocketmq.client.hook.SendMessageHook;
import org.apache.rocketmq.client.impl.producer.DefaultMQProducerImpl;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageBatch;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.DefaultRocketMQListenerContainer;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.core.env.Environment;
import org.springframework.core.task.support.ExecutorServiceAdapter;

/** Passes the lane through the messages of RocketMQ's Spring Boot starter. */
@SuppressWarnings("deprecation") // RocketMQ 4 accepts hooks only at the clients' implementations.
public final class RocketLanes extends MessageHook {
  private final MessageHeaders headers;
  private final Set<Object> hooked = Collections.newSetFromMap(new IdentityHashMap<>());
  private final AtomicBoolean hasWarned = new AtomicBoolean();

  /** Creates no other bean, since it is a post-processor. */
  public RocketLanes(ListableBeanFactory beans, Environment environment) {
    // A template with @ExtRocketMQTemplateConfiguration gets its producer late.
    super(beans, null, RocketMQTemplate.class);
    headers = new MessageHeaders(environment);
  }

  /** A container creates its consumer while it is initialized, and may start right afterwards. */
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return postProcessBeforeInitialization(bean, name);
  }

  @Override
  synchronized void hook(Object bean, String name) {
    if (bean instanceof RocketMQTemplate) {
      hook(((RocketMQTemplate) bean).getProducer(), name);
    } else if (bean instanceof DefaultRocketMQListenerContainer) {
      hook(((DefaultRocketMQListenerContainer) bean).getConsumer(), name);
    } else if (bean instanceof DefaultMQProducer && hooked.add(bean)) {
      DefaultMQProducerImpl producer = ((DefaultMQProducer) bean).getDefaultMQProducerImpl();
      producer.registerSendMessageHook(new Sending());
      // The hooks of an asynchronous send run in this pool.
      ExecutorService pool = producer.getAsyncSenderExecutor();
      producer.setAsyncSenderExecutor(
          new ExecutorServiceAdapter(task -> pool.execute(CallContextHolder.carry(task))));
    } else if (bean instanceof DefaultMQPushConsumer && hooked.add(bean)) {
      ((DefaultMQPushConsumer) bean)
          .getDefaultMQPushConsumerImpl()
          .registerConsumeMessageHook(new Receiving());
    }
  }

  private static Map<String, String> propertiesOf(Message message) {
    return message.getProperties() == null ? Collections.emptyMap() : message.getProperties();
  }

  /** Restores the message afterwards, because the application may send it again in another lane. */
  private final class Sending implements SendMessageHook {
    private final ThreadLocal<Runnable> restore = new ThreadLocal<>();

    @Override
    public String hookName() {
      return "ssgovern";
    }

    @Override
    public void sendMessageBefore(SendMessageContext context) {
      Message message = context.getMessage();
      if (message instanceof MessageBatch) {
        // It is encoded already, and an automatic batch has the messages of several threads.
        if (!CallContextHolder.context().lane.isEmpty() && !hasWarned.getAndSet(true)) {
          LOG.warn("a batch of RocketMQ's messages loses its lane: send them one by one");
        }
        return;
      }
      Map<String, String> added = headers.toSend(propertiesOf(message));
      Map<String, String> before = new HashMap<>(propertiesOf(message));
      before.keySet().retainAll(added.keySet());
      added.forEach(message::putUserProperty);
      restore.set(
          () -> {
            message.getProperties().keySet().removeAll(added.keySet());
            message.getProperties().putAll(before);
          });
    }

    /** For an asynchronous send, RocketMQ calls this again in the thread of the callback. */
    @Override
    public void sendMessageAfter(SendMessageContext context) {
      Runnable pending = restore.get();
      restore.remove();
      if (pending != null) {
        pending.run();
      }
    }
  }

  /** RocketMQ calls both methods in the listener's thread, which has no context of its own. */
  private final class Receiving implements ConsumeMessageHook {
    @Override
    public String hookName() {
      return "ssgovern";
    }

    @Override
    public void consumeMessageBefore(ConsumeMessageContext context) {
      CallContextHolder.swap(
          headers.toReceive(
              context.getMsgList().stream()
                  .map(RocketLanes::propertiesOf)
                  .collect(Collectors.toList())));
    }

    @Override
    public void consumeMessageAfter(ConsumeMessageContext context) {
      CallContextHolder.swap(null);
    }
  }
}
