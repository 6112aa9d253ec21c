/** Passes lanes and traces through Kafka and RabbitMQ. */
package io.ssgovern.spring.messages;
