/** Rate limiters and bulkheads, local or shared with other instances. */
package io.ssgovern.spring.limits;
