#!/bin/sh
# Turns new mount and network namespaces into a shared machine. Users 4101 and 4102 have subordinate ids, and 4103 has
# none. The machine has the address 192.0.2.1 and a name server on its loopback. It lasts until its input ends.
set -eu
# Copies of other tests' mounts would keep their disks busy.
cut -d ' ' -f 2 /proc/mounts | grep '/stead[-/]' | sort -r | xargs -r umount --lazy --quiet || true
mkdir machine
cp /etc/passwd machine
for id in 4101 4102 4103; do echo "user$id:x:$id:$id::$PWD:/bin/bash" >> machine/passwd; done
printf 'user4101:3000000000:65536\nuser4102:3000100000:65536\n' | tee machine/subgid > machine/subuid
echo 'nameserver 127.0.0.1' > machine/resolv.conf
for file in passwd subuid subgid resolv.conf; do mount --bind machine/$file /etc/$file; done
mount -t tmpfs tmpfs /dev/net
mknod -m 666 /dev/net/tun c 10 200
ip link set lo up
ip link add lan up type veth peer name switch
ip link set switch up
ip address add 192.0.2.1/24 dev lan
ip route add default via 192.0.2.254
echo outside > machine/index.html
busybox httpd -f -p 8000 -h machine &
web=$!
PATH=$PATH:/usr/sbin dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --address=/web.example.test/192.0.2.1 2> /dev/null &
trap 'kill $web $!' EXIT
echo ready
cat > /dev/null
