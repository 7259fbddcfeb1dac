# The first process of the virtual machine. It sets up mounts and the network, and then becomes the script that NEXT names.
set -e
export PATH=/mnt/bin:/usr/sbin:/usr/bin HOME=/mnt
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/pts /lib/modules
mount -t devpts devpts /dev/pts
mount --bind "$KERNEL/lib/modules" /lib/modules
for directory in /run /mnt; do mount -t tmpfs tmpfs $directory; done
hostname guest
ip link set lo up
# QEMU forwards the host's kubectl to this address, and the API server listens on the loopback.
modprobe virtio_net
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
nft 'table ip host { chain api { type nat hook prerouting priority dstnat; iif eth0 tcp dport 6443 dnat to 127.0.0.1; }; }'
mkdir /mnt/bin /run/lock
cd /mnt

exec bash "$(dirname "$0")/${NEXT:-commands.sh}"
