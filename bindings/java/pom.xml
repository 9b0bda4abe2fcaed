<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
    <modelVersion>4.0.0</modelVersion>

    <groupId>io.github.ticketing-lock</groupId>
    <artifactId>ticketing-parent</artifactId>
    <version>0.2.0</version>
    <packaging>pom</packaging>
    <description>The Ticketing client for the JVM, and its integrations</description>
    <url>https://github.com/ticketing-lock/ticketing</url>
    <licenses>
        <license>
            <name>MIT</name>
        </license>
    </licenses>

    <modules>
        <module>client</module>
        <module>junit</module>
        <module>tests</module>
        <module>kotlin</module>
    </modules>

    <properties>
        <maven.compiler.release>17</maven.compiler.release>
        <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
        <junit.version>5.14.5</junit.version>
        <!-- The root of the clone, for a module that is one directory below this file. -->
        <ticketing.root>${project.basedir}/../../..</ticketing.root>
    </properties>

    <dependencyManagement>
        <dependencies>
            <dependency>
                <groupId>io.github.ticketing-lock</groupId>
                <artifactId>ticketing</artifactId>
                <version>${project.version}</version>
            </dependency>
            <dependency>
                <groupId>io.github.ticketing-lock</groupId>
                <artifactId>ticketing-junit</artifactId>
                <version>${project.version}</version>
            </dependency>
        </dependencies>
    </dependencyManagement>

    <build>
        <pluginManagement>
            <plugins>
                <plugin>
                    <artifactId>maven-resources-plugin</artifactId>
                    <version>3.3.1</version>
                </plugin>
                <plugin>
                    <artifactId>maven-compiler-plugin</artifactId>
                    <version>3.14.1</version>
                    <configuration>
                        <!-- `cargo xtask java` adds -Werror. Here it would let a newer JDK break an install. -->
                        <showWarnings>true</showWarnings>
                        <compilerArgs>
                            <arg>-Xlint:all</arg>
                            <arg>-Xdoclint:all,-missing</arg>
                        </compilerArgs>
                    </configuration>
                </plugin>
                <plugin>
                    <artifactId>maven-surefire-plugin</artifactId>
                    <version>3.5.4</version>
                    <configuration>
                        <argLine>-XX:TieredStopAtLevel=1 -XX:+UseSerialGC</argLine>
                        <systemPropertyVariables>
                            <ticketing.root>${ticketing.root}</ticketing.root>
                        </systemPropertyVariables>
                    </configuration>
                </plugin>
                <plugin>
                    <artifactId>maven-jar-plugin</artifactId>
                    <version>3.4.2</version>
                </plugin>
                <plugin>
                    <artifactId>maven-install-plugin</artifactId>
                    <version>3.1.4</version>
                </plugin>
                <!-- `mvn spotless:apply` formats the sources, and `mvn spotless:check` checks them. -->
                <plugin>
                    <groupId>com.diffplug.spotless</groupId>
                    <artifactId>spotless-maven-plugin</artifactId>
                    <version>3.11.0</version>
                    <configuration>
                        <lineEndings>UNIX</lineEndings>
                        <java>
                            <palantirJavaFormat>
                                <version>2.103.0</version>
                            </palantirJavaFormat>
                        </java>
                    </configuration>
                </plugin>
            </plugins>
        </pluginManagement>
    </build>

    <profiles>
        <!-- These modules have large dependencies, or need other servers. -->
        <profile>
            <id>spring</id>
            <modules>
                <module>spring-boot-starter</module>
            </modules>
        </profile>
        <profile>
            <id>fencing</id>
            <modules>
                <module>fencing</module>
            </modules>
        </profile>
        <profile>
            <id>seat-sale</id>
            <modules>
                <module>../../examples/seat-sale/shops/java</module>
            </modules>
        </profile>
        <profile>
            <id>compare</id>
            <modules>
                <module>../../bench/compare/java</module>
            </modules>
        </profile>
        <!-- Adds source and Javadoc jars. -->
        <profile>
            <id>documentation</id>
            <build>
                <plugins>
                    <plugin>
                        <artifactId>maven-source-plugin</artifactId>
                        <version>3.3.1</version>
                        <executions>
                            <execution>
                                <goals>
                                    <goal>jar-no-fork</goal>
                                </goals>
                            </execution>
                        </executions>
                    </plugin>
                    <plugin>
                        <artifactId>maven-javadoc-plugin</artifactId>
                        <version>3.12.0</version>
                        <configuration>
                            <doclint>all,-missing</doclint>
                        </configuration>
                        <executions>
                            <execution>
                                <goals>
                                    <goal>jar</goal>
                                </goals>
                            </execution>
                        </executions>
                    </plugin>
                </plugins>
            </build>
        </profile>
    </profiles>
</project>
