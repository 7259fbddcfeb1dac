#!/bin/bash
# Pulls and runs images with containerd, as process 1 of new PID and mount namespaces. Writes TAG.report for each.
# Arguments: the root of containerd's packages, the repository, and the tags.
set -eu
PATH=$1/usr/bin:$1/usr/sbin:$PATH
repository=$2
shift 2
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
umask 022
mount -t tmpfs tmpfs /run

cat > containerd.toml << END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.grpc.v1.cri"]
END
containerd --config containerd.toml >&2 &
until [ -S /run/containerd/containerd.sock ]; do
    kill -0 $!
    sleep 0.1
done

for tag in "$@"; do
    ctr images pull --plain-http "$repository:$tag" > "$tag.report" 2>&1 || continue
    # On a busy machine, ctr may return without the end of a container's output.
    for _ in 1 2 3; do
        ctr run --rm --cgroup "/peer-${PWD##*/}" "$repository:$tag" "$tag" > "$tag.report" 2>&1 || break
        if grep -aqx 'end.reached' "$tag.report"; then break; fi
    done
done
