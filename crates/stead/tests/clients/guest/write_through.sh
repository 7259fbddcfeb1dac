# Two DRBD devices in one kernel, each on a file behind a direct loop device, as replicas are.
# Their disks have a volatile cache: the file NAME.platter has only what was flushed, and dm-delay makes a flush slow.
set -e
modprobe -a loop dm-delay drbd crc32c_generic ext4
minor=0
for name in primary peer; do
    truncate -s 200M $name.platter
    cached=$(losetup --find --show "$(losetup --find --show $name.platter)")
    echo "0 409600 delay $cached 0 0 $cached 0 0 $cached 0" > $name.table
    dmsetup create --noudevsync $name --table "$(cat $name.table) 0"
    mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 /dev/dm-$minor
    mkdir $name
    mount /dev/dm-$minor $name
    dd if=/dev/zero of=$name/data bs=1M count=64 conv=fsync status=none
    dd if=/dev/zero of=$name/meta bs=1M count=2 conv=fsync status=none
    cat > /etc/drbd.d/$name.res <<END
resource $name {
    device minor $minor;
    disk $(losetup --find --show --direct-io=on $name/data);
    meta-disk $(losetup --find --show --direct-io=on $name/meta);
    net { protocol C; }
    _this_host { address 127.0.0.1:$((7800 + minor)); }
    _remote_host { address 127.0.0.1:$((7801 - minor)); }
}
END
    drbdadm create-md --force $name > /dev/null
    for step in new-resource new-minor attach connect; do drbdadm $step $name; done
    # drbdadm refuses two resources with the same addresses.
    rm /etc/drbd.d/$name.res
    minor=$((minor + 1))
done
drbdsetup wait-connect 0 --wfc-timeout=60
drbdsetup new-current-uuid 0 --clear-bitmap
drbdsetup primary 0
python3 "$(dirname "$0")/write_through.py"
