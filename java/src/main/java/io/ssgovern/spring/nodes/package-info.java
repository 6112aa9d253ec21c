/** The client of the nodes: the long poll, the followed services, and their disk cache. */
package io.ssgovern.spring.nodes;
