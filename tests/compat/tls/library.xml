<!-- One library with its dependencies. install_tls.py names it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>probe</groupId>
  <artifactId>library</artifactId>
  <version>1</version>

  <dependencies>
    <dependency>
      <groupId>${group}</groupId>
      <artifactId>${artifact}</artifactId>
      <version>${release}</version>
      <exclusions>
        <!-- It serves only Logback 1.2, and the registry lacks it for Nacos 3.3.1. -->
        <exclusion><groupId>com.alibaba.nacos</groupId><artifactId>nacos-logback-adapter-12</artifactId></exclusion>
      </exclusions>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
