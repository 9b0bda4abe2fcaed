# Alpine with the required toolchains, for the Packages workflow. The C compiler is Alpine's, because GCC has no image for musl.
FROM python:3.15-alpine
COPY --from=rust:1.100-alpine /usr/local/cargo /usr/local/cargo
COPY --from=rust:1.100-alpine /usr/local/rustup /usr/local/rustup
COPY --from=golang:1.27-alpine /usr/local/go /usr/local/go
COPY --from=node:26-alpine /usr/local /opt/node
COPY --from=maven:3.10-eclipse-temurin-25-alpine /opt/java/openjdk /opt/java
COPY --from=maven:3.10-eclipse-temurin-25-alpine /usr/share/maven /opt/maven
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup JAVA_HOME=/opt/java \
    PATH=/usr/local/cargo/bin:/usr/local/go/bin:/opt/node/bin:/opt/java/bin:/opt/maven/bin:$PATH
RUN apk add bash build-base git pkgconf ruby ruby-ffi tar && pip install 'cmake==4.4.*'
