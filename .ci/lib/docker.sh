# shellcheck shell=bash
# Provides Docker's plugins where the engine came without them.

# docker_plugin buildx | compose: unpacks Debian's package below .ci/cache, and makes `docker` find it. Needs the image that
# `deploy/servers base` makes.
docker_plugin() {
    local name=$1 config=${HUB_CACHE:-$PWD/.ci/cache}/docker version sum
    if docker "$name" version >/dev/null 2>&1; then return; fi

    export DOCKER_CONFIG=$config
    local plugin=$config/cli-plugins/docker-$name package=$config/$name.deb
    if [ -x "$plugin" ]; then return; fi

    case $name in
        buildx) version=0.13.1+ds1-3 sum=fcf8c48204d1603c8f209451d7827eb91bf30759578baf7704e9e1a87e5f1d7f ;;
        compose) version=2.26.1-4 sum=47681197cb2b1ab88206b42a1a92fc75f50d9530a6322d03494a473eed0408ea ;;
    esac
    mkdir -p "$config/cli-plugins"
    docker run --rm --network host message-hub/trixie sh -euc \
        "apt-get update -qq >&2 && cd /tmp && apt-get download -qq docker-$name=$version >&2 && cat ./*.deb" >"$package"
    echo "$sum  $package" | sha256sum --check --quiet

    dpkg-deb --fsys-tarfile "$package" | tar -xO "./usr/libexec/docker/cli-plugins/docker-$name" >"$plugin"
    chmod +x "$plugin"
}
