/** Connects Sentinel to the nodes, and takes over the rules that the starter applies. */
package io.ssgovern.spring.sentinel;
