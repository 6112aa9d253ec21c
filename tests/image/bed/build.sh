#!/bin/bash
# Downloads and builds what the test bed needs, into .compat/image/. Only this script uses the
# machine's network, for packages. It installs nothing on the machine, and pulls no image.
. "$(dirname "$0")/common.sh"
RELEASE=0.9.0 RELEASE_COMMIT=3969fe8bf
APPLICATIONS=$ROOT/tests/image/applications
mkdir -p "$CACHE/done" "$LOGS"
cd "$CACHE"

checksums() {
    [ $# = 0 ] || find "$@" \( -name __pycache__ -o -name target \) -prune -o -type f -print0 |
        LC_ALL=C sort -z | xargs -0 sha1sum
}

# step FUNCTION [FILE...]: run the function, unless it and the files are as they were last time.
step() {
    local name=$1 start=$SECONDS digest
    digest=$({ declare -f "$name" && checksums "${@:2}"; } | sha1sum)
    [ ! -e "done/$name" ] || [ "$(< "done/$name")" != "$digest" ] || return 0
    rm -f "done/$name"
    "$name" > "$LOGS/build-$name.log" 2>&1 &
    wait $! || { tail -n 30 "$LOGS/build-$name.log"; echo "==> image: $name failed"; return 1; }
    echo "$digest" > "done/$name"
    echo "==> image: built $name in $((SECONDS - start)) s"
}

tools() {
    rm -rf tools
    HOME=$CACHE/mamba micromamba create -q -y -r "$CACHE/mamba" -p "$CACHE/tools" \
        --override-channels -c conda-forge kubernetes-{server,node,client}=1.34.3 \
        kubernetes-helm=4.2.0 etcd coredns docker-compose
    rm -rf mamba
}

nacos_client() {
    "$ROOT/.venv/bin/python" -m venv --clear client
    client/bin/pip install -q --no-compile --no-cache-dir \
        -r "$ROOT/examples/clients/python/requirements-grpc.txt"
}

# The Spring tutorial's application, with Actuator, and without the lines that keep it on loopback.
cart() {
    rm -rf cart && mkdir -p cart/image
    cp -r "$ROOT/java" "$ROOT/examples/spring" cart/
    sed -i '/127.0.0.1\|ignored-interfaces/d' cart/spring/src/main/resources/application.properties
    local actuator="<groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-actuator"
    sed -i "s|^  <dependencies>|&<dependency>$actuator</artifactId></dependency>|" cart/spring/pom.xml
    for each in java spring; do
        MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1" mvn -q -B -f "cart/$each" install \
            -Dmaven.repo.local="$CACHE/maven" -Dmaven.test.skip
    done
    java -Djarmode=tools -jar cart/spring/target/cart.jar extract --destination cart/image/app
    jlink --add-modules java.se,jdk.unsupported,jdk.crypto.ec,jdk.management,jdk.net \
        --output cart/image/java
    cart/image/java/bin/java -Xshare:dump
}

# Debian with conda-forge's Python stands in for python:3.15-slim.
debian() {
    rm -rf apt base && mkdir -p apt/lists/partial
    local apt=(apt-get -qq -o "Dir::State::lists=$CACHE/apt/lists" -o "Dir::Cache=$CACHE/apt")
    (cd apt && "${apt[@]}" update && "${apt[@]}" download mmdebstrap debian-archive-keyring)
    for each in apt/*.deb; do dpkg -x "$each" apt; done
    unshare --mount apt/usr/bin/mmdebstrap --variant=apt --dpkgopt=force-unsafe-io \
        --aptopt='Acquire::Languages "none"' \
        --keyring="$CACHE/apt/usr/share/keyrings/debian-archive-keyring.gpg" \
        --include=ca-certificates,netbase,passwd,tzdata trixie base
    sed -i 's/\[signed-by=[^]]*\]//' base/etc/apt/sources.list
    printf 'path-exclude=/usr/share/%s/*\n' doc locale > base/etc/dpkg/dpkg.cfg.d/slim
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin base/usr/sbin/policy-rc.d
    HOME=$CACHE/mamba micromamba create -q -y -r "$CACHE/mamba" -p "$CACHE/base/opt/python" \
        --relocate-prefix /opt/python --override-channels -c conda-forge python=3.15
    chroot base /opt/python/bin/python -m venv /usr/local
    # The package index may have a private CA.
    cp "${PIP_CERT:-base/etc/ssl/certs/ca-certificates.crt}" base/etc/ssl/build-ca.crt
    rm -rf apt mamba
}

# The root of each host.
engines() {
    rm -rf host && cp -a base host
    DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork chroot host sh -ec '
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends docker.io docker-cli containerd runc mount \
            containernetworking-plugins buildah netavark skopeo iptables iproute2 tini busybox-static'
}

builder() {
    STORES=$CACHE/stores unshare --mount --uts --ipc --pid --kill-child "$BED/root.sh" builder \
        BUILDAH_ISOLATION=chroot BUILDAH_FORMAT=docker "$@"
}

buildah() { builder buildah "$@"; }

# image NAME ARGUMENT...: build an image within the present limits, which buildah would raise.
image() {
    local limits="--ulimit nofile=$(ulimit -Sn):$(ulimit -Hn) --ulimit nproc=$(ulimit -Su):$(ulimit -Hu)"
    buildah build ${limits//unlimited/-1} --jobs 3 --pull-never -t "$@"
}

base_images() {
    rm -rf stores
    image python:debian-slim -f "$BED/base.Dockerfile" base
    image pause:1 -f "$BED/pause.Dockerfile" host/usr/bin
}

dockerfile() {
    rm -rf layout
    checksums "$ROOT/src" > built-sources
    image built --build-arg PYTHON=debian "$ROOT"
}

product() {
    local name=registry.example/ss-govern:$VERSION
    if [ "$(checksums "$ROOT/src")" = "$(< built-sources)" ]; then
        buildah tag built "$name"
    else
        image "$name" -f "$BED/sources.Dockerfile" --build-arg 'KEEP=*.so' "$ROOT/src"
    fi
}

# The last release's chart and sources. They run on today's libraries, without the compiled hot path.
release() {
    rm -rf release && mkdir release
    git -C "$ROOT" archive $RELEASE_COMMIT src deploy | tar -x -C release
    image registry.example/ss-govern:$RELEASE -f "$BED/sources.Dockerfile" release/src
}

cart_image() { image registry.example/cart:v1 -f "$APPLICATIONS/cart.Dockerfile" cart/image; }

stock_image() {
    image registry.example/stock:v1 --build-arg "VERSION=$VERSION" \
        -f "$APPLICATIONS/stock.Dockerfile" "$APPLICATIONS"
}

load_docker() {
    rm -f docker.tar
    buildah push -q "registry.example/ss-govern:$VERSION" docker-archive:docker.tar:ss-govern:latest
    host docker loader
    host on loader docker load -i "$CACHE/docker.tar"
    host on loader docker image prune -f
    rm docker.tar
}

load_containerd() {
    host containerd loader
    tar -c -C layout . | host on loader ctr -n k8s.io images import -
}

# Unpack the images once. Each host starts with hard links to these files.
stores() {
    # Unlike buildah, skopeo does not compress, and so recognizes the layers that it has written.
    for each in localhost/pause:1 registry.example/{ss-govern:{$VERSION,$RELEASE},cart:v1,stock:v1}; do
        builder skopeo copy -q --dest-oci-accept-uncompressed-layers \
            "containers-storage:$each" "oci:layout:$each"
    done
    host remove loader
    trap 'host remove loader' EXIT
    STORES=$CACHE/stores host boot loader
    load_docker
    load_containerd
}

downloads() {
    step tools
    step cart "$ROOT/java" "$ROOT/examples/spring"
}

client() { step nacos_client "$ROOT/examples/clients/python/requirements-grpc.txt"; }

images() {
    step debian
    step engines done/debian
    step base_images done/debian "$BED"/{base,pause}.Dockerfile
    step dockerfile done/base_images "$ROOT"/{Dockerfile,hatch_build.py,deploy/healthcheck.py} \
        "$ROOT"/{requirements,src/ssgovern/compiled/c}
    step product done/dockerfile "$ROOT/src" "$BED/sources.Dockerfile"
    step release done/dockerfile "$BED/sources.Dockerfile"
}

main() {
    if [ "${ENGINE:-}" = machine ]; then
        client
        docker build -t ss-govern "$ROOT"
    fi
    # The tests report a refusal as their reason to skip.
    host check || return 0
    trap 'host remove builder' EXIT
    together downloads client images
    step cart_image done/{base_images,cart} "$APPLICATIONS/cart.Dockerfile"
    step stock_image done/product "$APPLICATIONS"
    step stores done/{cart_image,stock_image,release}
}

main
