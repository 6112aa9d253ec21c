logging.level.root: warn
logging.level.org.springframework.context.support: error
spring.cloud.openfeign.client.config.default.readTimeout: 10000
seata:
  tx-service-group: ${spring.application.name}_tx_group
  client.load-balance.type: RoundRobinLoadBalance
  transport.rpc-tm-request-timeout: 12000
---
spring.config.activate.on-profile: east
spring.application.name: east
server.port: 8051
seata:
  registry:
    type: eureka
    eureka.service-url: http://127.0.0.1:8761/eureka,http://127.0.0.1:8762/eureka,http://127.0.0.1:8763/eureka
  service.vgroup-mapping.east_tx_group: default
---
spring.config.activate.on-profile: west
spring.application.name: west
server.port: 8052
seata:
  registry:
    type: nacos
    nacos.server-addr: 127.0.0.1:8848,127.0.0.1:8849,127.0.0.1:8850
  config:
    type: nacos
    nacos.server-addr: 127.0.0.1:8848,127.0.0.1:8849,127.0.0.1:8850
