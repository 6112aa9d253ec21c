package io.ssgovern.spring;

import io.ssgovern.spring.clients.FeignFallbacks;
import io.ssgovern.spring.messages.KafkaLanes;
import io.ssgovern.spring.messages.RabbitLanes;
import io.ssgovern.spring.messages.RocketLanes;
import io.ssgovern.spring.methods.GuardedBeans;
import io.ssgovern.spring.settings.Settings;
import org.springframework.aop.Advisor;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnExpression;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.cloud.client.ConditionalOnDiscoveryEnabled;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;

/** Guards methods, runs Feign's fallbacks, and passes lanes through messages. */
@AutoConfiguration(
    beforeName = "org.springframework.cloud.openfeign.FeignAutoConfiguration",
    afterName = {
      "org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JAutoConfiguration",
      "org.springframework.cloud.circuitbreaker.springretry.SpringRetryAutoConfiguration",
      "org.springframework.cloud.circuitbreaker.retry.FrameworkRetryAutoConfiguration",
      "com.alibaba.cloud.circuitbreaker.sentinel.SentinelCircuitBreakerAutoConfiguration"
    })
@ConditionalOnProperty(name = "ssgovern.enabled", matchIfMissing = true)
public class GuardsAutoConfiguration {
  @Bean
  @Lazy(false)
  GuardedBeans ssGovernGuardedBeans(ConfigurableListableBeanFactory beans, Environment settings) {
    return new GuardedBeans(beans, Settings.isEnabled(settings));
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnDiscoveryEnabled
  static class WithDiscovery {
    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor ssGovernGuardAdvisor(ListableBeanFactory beans) {
      return GuardedBeans.advisor(beans);
    }

    /** Boot registers the creator of proxies too, unless spring.aop.auto is off. */
    @Bean
    static BeanFactoryPostProcessor ssGovernProxies() {
      return beans ->
          AopConfigUtils.registerAutoProxyCreatorIfNecessary((BeanDefinitionRegistry) beans);
    }

    @Bean
    @ConditionalOnMissingBean(CircuitBreakerFactory.class)
    @ConditionalOnExpression(
        "${spring.cloud.openfeign.circuitbreaker.enabled:${feign.circuitbreaker.enabled:false}}")
    FeignFallbacks ssGovernFeignFallbacks() {
      return new FeignFallbacks();
    }

    @Bean
    @ConditionalOnClass(name = "org.springframework.kafka.core.KafkaTemplate")
    static KafkaLanes ssGovernKafkaLanes(ListableBeanFactory beans, Environment environment) {
      return new KafkaLanes(beans, environment);
    }

    @Bean
    @ConditionalOnClass(name = "org.springframework.amqp.rabbit.core.RabbitTemplate")
    static RabbitLanes ssGovernRabbitLanes(ListableBeanFactory beans, Environment environment) {
      return new RabbitLanes(beans, environment);
    }

    @Bean
    @ConditionalOnClass(name = "org.apache.rocketmq.spring.core.RocketMQTemplate")
    static RocketLanes ssGovernRocketLanes(ListableBeanFactory beans, Environment environment) {
      return new RocketLanes(beans, environment);
    }
  }
}
