# Hands the virtual machine over to systemd, with the binary STEAD installed as the package does it.
# /var/lib/stead and /etc/systemd/system are on the first disk, so they outlast a reboot.
set -e
modprobe -a virtio_blk crc32c_generic ext4
mkdir /disk
mount /dev/vda /disk
for directory in /var/lib/stead /etc/systemd/system; do
    mkdir -p /disk$directory $directory
    mount --bind /disk$directory $directory
done
cp "$STEAD" /usr/bin/stead
stead install-service --print --data-dir /var/lib/stead > /usr/lib/systemd/system/stead.service

# The root shows the host's files. Its disks and services are not this machine's, and it may be a container.
rm -rf /etc/fstab /.dockerenv /usr/lib/systemd/system-generators
echo guest > /etc/hostname
echo 5feadfeadfeadfeadfeadfeadfeadfea > /etc/machine-id
mkdir -p /run/systemd/system/multi-user.target.wants
cd /run/systemd/system
# systemd-tmpfiles would empty /tmp, where the files of a test may be.
for unit in getty.target timers.target systemd-tmpfiles-setup.service ldconfig.service; do ln -s /dev/null $unit; done
cat > commands.service <<END
[Service]
Environment=PATH=$PATH HOME=$HOME
WorkingDirectory=$HOME
ExecStart=/bin/bash $(dirname "$0")/commands.sh
END
ln -s ../commands.service multi-user.target.wants
# systemd mounts it with options of its own.
umount /sys/fs/cgroup
exec /lib/systemd/systemd --unit=multi-user.target --show-status=true
