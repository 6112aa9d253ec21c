package probe;

import io.ssgovern.spring.Lanes;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.kafka.common.TopicPartition;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.rabbit.annotation.Queue;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.ConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.retry.RepublishMessageRecoverer;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.messaging.handler.annotation.SendTo;
import org.springframework.util.backoff.FixedBackOff;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Sends to the Python relay, and notes the lane in which each listener gets its answers. */
@RestController
@ConditionalOnProperty("run")
public class Queues {
  private final List<String> seen = new CopyOnWriteArrayList<>();
  private final List<String> own = new CopyOnWriteArrayList<>();
  private final MessageProperties reused = new MessageProperties();

  @Autowired KafkaTemplate<Object, Object> kafka;
  @Autowired RabbitTemplate rabbit;

  /** Replaces what the starter has added to Boot's beans by then. */
  @Autowired
  void setOwnHooks(ConcurrentKafkaListenerContainerFactory<Object, Object> factory) {
    factory.setBatchInterceptor(
        (records, consumer) -> {
          own.add("kafka");
          return records;
        });
    rabbit.setUserIdExpressionString("'guest'");
    rabbit.setBeforePublishPostProcessors(
        message -> {
          own.add("amqp");
          return message;
        });
  }

  @Bean
  static DefaultErrorHandler deadLetters(
      KafkaTemplate<Object, Object> kafka, @Value("${run}") String run) {
    return new DefaultErrorHandler(
        new DeadLetterPublishingRecoverer(
            kafka, (record, error) -> new TopicPartition(run + "-plain", 0)),
        new FixedBackOff(0, 2));
  }

  @Bean
  static RepublishMessageRecoverer recoverer(RabbitTemplate rabbit, @Value("${run}") String run) {
    return new RepublishMessageRecoverer(rabbit, "", run + "-plain");
  }

  @Bean
  static SimpleRabbitListenerContainerFactory pairs(ConnectionFactory connections) {
    SimpleRabbitListenerContainerFactory factory = new SimpleRabbitListenerContainerFactory();
    factory.setConnectionFactory(connections);
    factory.setBatchListener(true);
    factory.setConsumerBatchEnabled(true);
    factory.setBatchSize(2);
    return factory;
  }

  /** Replaces the starter's advice before the factory has created its container. */
  @Autowired
  void setOwnAdvice(SimpleRabbitListenerContainerFactory pairs) {
    pairs.setAdviceChain(
        (MethodInterceptor)
            call -> {
              own.add("advice");
              return call.proceed();
            });
  }

  @GetMapping("/send")
  void send(@RequestParam String by, @RequestParam String text, @RequestParam String to) {
    seen.clear();
    if (by.equals("kafka")) {
      kafka.send(to, text);
    } else {
      reused.setUserId(null);
      rabbit.send(to, new Message(text.getBytes(), reused));
    }
  }

  @GetMapping("/seen")
  List<String> seen() {
    return seen;
  }

  @GetMapping("/own")
  List<String> own() {
    return own;
  }

  @KafkaListener(topics = "${run}-plain", groupId = "${run}-plain")
  @RabbitListener(queuesToDeclare = @Queue("${run}-plain"))
  void plain(String text) {
    seen.add(text + " in " + Lanes.current());
  }

  @RabbitListener(queuesToDeclare = @Queue("${run}-user"))
  void user(Message message) {
    plain(message.getMessageProperties().getReceivedUserId());
  }

  @KafkaListener(topics = "${run}-forward", groupId = "${run}-forward")
  @RabbitListener(queuesToDeclare = @Queue("${run}-forward"))
  @SendTo("${run}-plain")
  String forward(String text) {
    return "forwarded " + text;
  }

  @KafkaListener(topics = "${run}-failing", groupId = "${run}-failing")
  @RabbitListener(queuesToDeclare = @Queue("${run}-failing"))
  void failing(String text) {
    plain("attempt");
    throw new IllegalStateException("failed");
  }

  @KafkaListener(topics = "${run}-batch", groupId = "${run}-batch", batch = "true")
  @RabbitListener(queuesToDeclare = @Queue("${run}-batch"), containerFactory = "pairs")
  void batch(List<String> texts) {
    plain("batch of " + texts.size());
  }
}
