# One node of Message Hub. The build context is the repository:
#   docker build -t message-hub .
# With a program that you have already built, the context may be any folder that holds it:
#   docker build -f deploy/docker/Dockerfile -t message-hub --build-arg BINARY=message-hub target/dist
# LICENSE and THIRD-PARTY-NOTICES.txt are then taken from that folder, if it has them, as the unpacked tarball does.
ARG BASE=debian:trixie-slim
ARG RUST=rust:1.100-trixie
ARG BINARY=""

FROM ${RUST} AS program
ARG RUST
RUN command -v python3 || { apt-get update -qq && apt-get install -y -qq --no-install-recommends python3; }
WORKDIR /source
COPY . .
# The caches do not become part of the image, so the program is copied out of them. Each base has its own, because cargo would
# reuse what was linked against a newer glibc.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,id=message-hub-${RUST},target=/source/target \
    mkdir /files \
 && python3 deploy/packages/notices.py >/files/THIRD-PARTY-NOTICES.txt \
 && cargo build --profile dist -p message-hub --locked \
 && cp target/dist/message-hub LICENSE /files

FROM ${BASE} AS program-given
ARG BINARY
COPY ${BINARY} /files/message-hub
# Unlike a name, a pattern may match nothing.
COPY LICENS[E] THIRD-PARTY-NOTICES.tx[t] /files/

# `program`, or `program-given` if BINARY names one.
FROM program${BINARY:+-given} AS chosen

# Only the files, for `docker build --target files --output FOLDER`.
FROM scratch AS files
COPY --from=chosen /files /

FROM ${BASE}
ARG VERSION=0.7.0
ARG REVISION=unknown
LABEL org.opencontainers.image.title="Message Hub" \
      org.opencontainers.image.description="Carries messages between services, from any node, and loses none" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
# A new volume takes the owner of this folder. Any other user works, too, if it may write to the volume.
RUN install -d -m 700 -o 65532 -g 65532 /data && install -d /usr/share/doc/message-hub
COPY --from=files --chmod=755 /message-hub /usr/local/bin/message-hub
COPY --from=files --chmod=644 /LICENS[E] /THIRD-PARTY-NOTICES.tx[t] /usr/share/doc/message-hub/
ENV MESSAGE_HUB_NODE__DATA=/data \
    MESSAGE_HUB_REST__LISTEN=0.0.0.0:8200
USER 65532:65532
WORKDIR /data
VOLUME /data
# Port 8000 is not listed: a reverse proxy that picks the lowest exposed port must still get 8200.
EXPOSE 8200 8300
# Some orchestrators replace an unhealthy container. A node that waits for others must stay, so this checks only that it is alive.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["message-hub", "health", "--live", "--timeout", "4s"]
ENTRYPOINT ["message-hub"]
# For `-p 8200:8000`. An argument and no variable, so that a container with a command of its own leaves that port alone.
CMD ["serve", "--set", "rest.extra_port=8000"]
