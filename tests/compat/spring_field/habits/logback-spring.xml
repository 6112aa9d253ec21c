<configuration scan="true">
  <springProperty name="service" source="spring.application.name"/>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder>
      <pattern>${service} %level %logger : %msg%n</pattern>
    </encoder>
  </appender>
  <appender name="async" class="ch.qos.logback.classic.AsyncAppender">
    <discardingThreshold>0</discardingThreshold>
    <appender-ref ref="console"/>
  </appender>
  <root level="INFO">
    <appender-ref ref="async"/>
  </root>
</configuration>
