# The first process of the virtual machine. It reads commands from the second serial line, and answers CODE:OUTPUT:ERRORS, all text in base64.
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
mkdir /mnt/bin
cd /mnt

exec <> /dev/ttyS1 >&0
stty raw -echo
echo ready
set +e
while read -r command; do
    base64 -d <<< "$command" > /run/command
    timeout 300 bash /run/command < /dev/null > /run/output 2> /run/errors
    echo "$?:$(base64 -w0 /run/output):$(base64 -w0 /run/errors)"
done
