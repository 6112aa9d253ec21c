#!/bin/bash
# root.sh NAME COMMAND...: inside new namespaces, mount the root of a host, and run a command there.
. "$(dirname "$0")/common.sh"
name=$1 own=$RUN/$1 root=$RUN/$1/root
shift
bind() { mkdir -p "$1" "$root$2" && mount --bind "$1" "$root$2"; }

mkdir -p "$own"/{upper,work,root}
# Without `volatile`, unmounting would flush the machine's whole file system.
rm -rf "$own/work/work"
mount -t overlay overlay "$root" \
    -o "volatile,lowerdir=$CACHE/host,upperdir=$own/upper,workdir=$own/work"
bind "$ROOT" "$ROOT"
# These programs mount overlays themselves, which cannot lie on an overlay.
for each in docker containerd kubelet containers; do bind "${STORES:-$own}/$each" "/var/lib/$each"; done

for each in run dev; do mount -t tmpfs -o mode=755 tmpfs "$root/$each"; done
cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} "$root/dev/"
mkdir -m 1777 "$root"/dev/{pts,shm}
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
# The kubelet needs this file, but not the machine's kernel log.
ln -s null "$root/dev/kmsg"

mount -t proc proc "$root/proc"
mount --bind "$root/proc/sys" "$root/proc/sys"
mount -t sysfs sysfs "$root/sys"
if [ "$name" = builder ]; then
    cp /etc/resolv.conf /etc/hosts "$root/etc/"
else
    # Of the kernel's settings, only those of the host's own network stay writable.
    mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
    # The kubelet would set these for the whole machine, so it gets plain files instead.
    for each in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
        echo "${each#*=}" > "$own/${each#*/}"
        mount --bind "$own/${each#*/}" "$root/proc/sys/${each%=*}"
    done
    mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
    for each in $CONTROLLERS; do
        mkdir "$root/sys/fs/cgroup/$each"
        mount -t cgroup -o "${each/systemd/none,name=systemd}" cgroup "$root/sys/fs/cgroup/$each"
    done
    hostname "$name"
    echo "nameserver $LAN" > "$root/etc/resolv.conf"
    echo "127.0.0.1 localhost $name" > "$root/etc/hosts"
    md5sum <<< "$name" | cut -c-32 > "$root/etc/machine-id"
fi
for each in proc/sys sys; do mount -o remount,bind,ro "$root/$each"; done

cd "$root"
mkdir -p old
pivot_root . old
PATH=/usr/sbin:/usr/bin
umount -l /old
mount --make-rshared /
exec env -i -C "$CACHE" PATH=$PATH HOME=/root "$@"
