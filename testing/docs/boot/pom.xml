<?xml version="1.0" encoding="UTF-8"?>
<!-- The application of testing/docs/jars, which sets everlock's version and adds the manifest of docs/start/install.md. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
    <relativePath/>
  </parent>
  <groupId>test</groupId>
  <artifactId>application</artifactId>
  <version>1</version>

  <properties>
    <java.version>25</java.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>everlock</groupId>
      <artifactId>everlock</artifactId>
      <version>${everlock.version}</version>
    </dependency>
    <dependency>
      <groupId>everlock</groupId>
      <artifactId>everlock-native</artifactId>
      <version>${everlock.version}</version>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter</artifactId>
    </dependency>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-devtools</artifactId>
      <optional>true</optional>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
      </plugin>
      <!-- manifest -->
    </plugins>
  </build>
</project>
