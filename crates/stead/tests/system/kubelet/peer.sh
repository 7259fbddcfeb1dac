#!/bin/bash
# Runs Kubernetes with one real node, as process 1 of new PID and mount namespaces, in a network namespace of the test.
# Arguments: the name of its cgroup, and the directory of the CNI plugins. The working directory has the images as *.tar.
set -eu
cgroup=$1 plugins=$2
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

# The kubelet insists on these values, which hold for the whole machine. It gets files in their place.
pretend() { echo "$2" > "sysctl.${1##*/}" && mount --bind "sysctl.${1##*/}" "/proc/sys/$1"; }
pretend vm/overcommit_memory 1
pretend vm/panic_on_oom 0
pretend kernel/panic 10
pretend kernel/panic_on_oops 1
pretend kernel/keys/root_maxkeys 1000000
pretend kernel/keys/root_maxbytes 25000000
mkdir lib log networks
mount --bind lib /var/lib
mount --bind log /var/log
mount -t tmpfs tmpfs /run
mount --make-rshared /

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir "/sys/fs/cgroup/$cgroup"
else
    for hierarchy in /sys/fs/cgroup/*/; do mkdir -p "$hierarchy$cgroup"; done
    cp /sys/fs/cgroup/cpuset/cpuset.{cpus,mems} "/sys/fs/cgroup/cpuset/$cgroup"
fi

cat > networks/pods.conflist << END
{"name": "pods", "cniVersion": "1.0.0", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
# Low ports and ping are open by default since containerd 2.
cat > containerd.toml << END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/look:root"
restrict_oom_score_adj = $(if choom -n -1 true 2> /dev/null; then echo false; else echo true; fi)
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
device_ownership_from_security_context = true
cni = {bin_dir = "$plugins", conf_dir = "$PWD/networks"}
END
cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupRoot: /$cgroup
protectKernelDefaults: true
failSwapOn: false
oomScoreAdj: $(cat /proc/self/oom_score_adj)
makeIPTablesUtilChains: false
volumePluginDir: $PWD/volume-plugins
resolvConf: ""
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
kubeAPIQPS: 5000
kubeAPIBurst: 5000
volumeStatsAggPeriod: 5s
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi, nodefs.available: 10Mi}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
END
cat > "$KUBECONFIG" << END
{apiVersion: v1, kind: Config, current-context: peer, contexts: [{name: peer, context: {cluster: peer, user: admin}}],
 clusters: [{name: peer, cluster: {server: "https://127.0.0.1:6443", insecure-skip-tls-verify: true}}],
 users: [{name: admin, user: {token: test}}]}
END
echo test,admin,admin,system:masters > tokens.csv
openssl ecparam -name prime256v1 -genkey -noout -out accounts.key

start() { "$@" > "$1.log" 2>&1 & }
start containerd --config containerd.toml
start etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv --allow-privileged \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://peer \
    --service-cluster-ip-range 10.96.0.0/16 --kubelet-preferred-address-types InternalIP
until curl -fsk -H 'Authorization: Bearer test' -o /dev/null https://127.0.0.1:6443/readyz; do sleep 0.2; done
for image in *.tar; do ctr --namespace k8s.io images import "$image"; done
client=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --kube-api-qps 5000 --kube-api-burst 5000)
start kube-controller-manager "${client[@]}" --root-ca-file certificates/apiserver.crt
# By default, the scheduler may wait five minutes before it tries a rejected pod again, which is longer than the test.
start kube-scheduler "${client[@]}" --pod-max-in-unschedulable-pods-duration 5s
start kubelet --hostname-override node-0 --node-ip 192.168.77.2 --config kubelet.yaml --kubeconfig "$KUBECONFIG"
touch started
# The test closes this input, at the latest by its own end. The kernel then kills all processes of the namespace.
cat
