<?xml version="1.0" encoding="UTF-8"?>
<!-- A user's project. `cargo xtask dist check` copies it out of the checkout and sets the ticketing.* properties. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
    <modelVersion>4.0.0</modelVersion>
    <groupId>example</groupId>
    <artifactId>consumer</artifactId>
    <version>1</version>

    <properties>
        <kotlin.compiler.daemon>false</kotlin.compiler.daemon>
        <kotlin.compiler.jvmTarget>25</kotlin.compiler.jvmTarget>
        <mdep.outputFile>classpath</mdep.outputFile>
    </properties>

    <repositories>
        <repository>
            <id>ticketing</id>
            <url>${ticketing.repository}</url>
        </repository>
    </repositories>

    <dependencies>
        <dependency>
            <groupId>io.github.ticketing-lock</groupId>
            <artifactId>ticketing</artifactId>
            <version>${ticketing.version}</version>
        </dependency>
        <dependency>
            <groupId>io.github.ticketing-lock</groupId>
            <artifactId>ticketing-junit</artifactId>
            <version>${ticketing.version}</version>
        </dependency>
        <dependency>
            <groupId>io.github.ticketing-lock</groupId>
            <artifactId>ticketing-kotlin</artifactId>
            <version>${ticketing.version}</version>
        </dependency>
        <dependency>
            <groupId>io.github.ticketing-lock</groupId>
            <artifactId>ticketing-spring-boot-starter</artifactId>
            <version>${ticketing.version}</version>
        </dependency>
    </dependencies>

    <build>
        <sourceDirectory>src</sourceDirectory>
        <plugins>
            <plugin>
                <groupId>org.jetbrains.kotlin</groupId>
                <artifactId>kotlin-maven-plugin</artifactId>
                <version>2.5.0</version>
            </plugin>
            <plugin>
                <artifactId>maven-dependency-plugin</artifactId>
                <version>3.11.0</version>
            </plugin>
        </plugins>
    </build>
</project>
