# Unpacks Debian's kernel into the working directory, and makes an initial file system that mounts the host's files as the root.
set -euo pipefail
apt-get download -qq -o APT::Sandbox::User=root "$(apt-cache depends linux-image-amd64 | awk '/Depends: linux-image/ {print $2}')"
dpkg-deb -x linux-image-*.deb .
rm linux-image-*.deb
[ -d lib ] || ln -s usr/lib lib
version=$(ls lib/modules)
depmod -b . "$version"
mv boot/vmlinuz-* vmlinuz

mkdir -p first/{bin,modules,host,memory,root}
cp /bin/busybox first/bin
number=10
for module in $(modprobe -d . -S "$version" --show-depends -a virtio_pci 9pnet_virtio 9p overlay | awk '/^insmod/ && !seen[$2]++ {print $2}'); do
    cp "$module" "first/modules/$((number++))-$(basename "$module")"
done
cat > first/init <<'END'
#!/bin/busybox sh
set -e
for module in /modules/*; do busybox insmod $module; done
busybox mount -t 9p -o ro,trans=virtio,version=9p2000.L,cache=loose,msize=512000 host /host
busybox mount -t tmpfs tmpfs /memory
busybox mkdir /memory/upper /memory/work
busybox mount -t overlay -o lowerdir=/host,upperdir=/memory/upper,workdir=/memory/work overlay /root
exec busybox switch_root /root /bin/bash $AGENT
END
chmod +x first/init
(cd first && find . | busybox cpio -o -H newc) > initrd
