package io.ssgovern.spring.sentinel;

import io.ssgovern.spring.settings.Libraries;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Takes rules out of Sentinel, if the application has it and the starter applies them. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(name = Libraries.SENTINEL)
public class SentinelConfiguration {
  @Bean
  static SentinelHandover ssGovernSentinelHandover(BeanFactory beans) {
    return new SentinelHandover(beans);
  }
}
