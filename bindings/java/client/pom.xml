<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
    <modelVersion>4.0.0</modelVersion>

    <parent>
        <groupId>io.github.ticketing-lock</groupId>
        <artifactId>ticketing-parent</artifactId>
        <version>0.10.0</version>
    </parent>
    <artifactId>ticketing</artifactId>
    <name>${project.artifactId}</name>
    <description>The Ticketing client for Java, with its native library</description>

    <properties>
        <!-- The directory of the native library. Set it on the command line to skip Cargo. -->
        <ticketing.prebuilt>${ticketing.root}/target/release</ticketing.prebuilt>
        <ticketing.system>${os.name}</ticketing.system>
    </properties>

    <dependencies>
        <dependency>
            <groupId>org.jspecify</groupId>
            <artifactId>jspecify</artifactId>
            <version>1.0.1</version>
        </dependency>
    </dependencies>

    <build>
        <resources>
            <resource>
                <directory>${ticketing.prebuilt}</directory>
                <includes>
                    <include>*ticketing_jni.so</include>
                    <include>*ticketing_jni.dylib</include>
                    <include>*ticketing_jni.dll</include>
                </includes>
                <targetPath>io/github/ticketinglock/${ticketing.system}-${os.arch}</targetPath>
            </resource>
        </resources>
        <plugins>
            <plugin>
                <artifactId>maven-jar-plugin</artifactId>
                <configuration>
                    <archive>
                        <manifestEntries>
                            <Automatic-Module-Name>io.github.ticketinglock</Automatic-Module-Name>
                        </manifestEntries>
                    </archive>
                </configuration>
            </plugin>
        </plugins>
    </build>

    <profiles>
        <profile>
            <id>windows</id>
            <activation>
                <os>
                    <family>windows</family>
                </os>
            </activation>
            <properties>
                <ticketing.system>Windows</ticketing.system>
            </properties>
        </profile>
        <profile>
            <id>cargo</id>
            <activation>
                <property>
                    <name>!ticketing.prebuilt</name>
                </property>
            </activation>
            <build>
                <plugins>
                    <plugin>
                        <groupId>org.codehaus.mojo</groupId>
                        <artifactId>exec-maven-plugin</artifactId>
                        <version>3.8.1</version>
                        <executions>
                            <execution>
                                <phase>generate-resources</phase>
                                <goals>
                                    <goal>exec</goal>
                                </goals>
                                <configuration>
                                    <executable>cargo</executable>
                                    <workingDirectory>${ticketing.root}</workingDirectory>
                                    <commandlineArgs>build --release --locked --package ticketing-jni --target-dir target</commandlineArgs>
                                </configuration>
                            </execution>
                        </executions>
                    </plugin>
                </plugins>
            </build>
        </profile>
    </profiles>
</project>
