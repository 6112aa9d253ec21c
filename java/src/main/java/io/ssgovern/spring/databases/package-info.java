/** Times the application's calls to databases through JDBC, and to Redis through Lettuce. */
package io.ssgovern.spring.databases;
