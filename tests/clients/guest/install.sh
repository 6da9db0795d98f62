# Builds a virtual machine of Debian $suite, set up like Debian's cloud image: vmlinuz, initrd and two root file systems.
# fresh.img is the machine as it is rented. docker.img also has Docker, an NFS server and `wg`, because an emulated
# machine takes minutes to install them. Neither has a setting that is meant to help Skiff.
PATH=$PATH:/usr/sbin:/sbin
export DEBIAN_FRONTEND=noninteractive LC_ALL=C

system='linux-image-cloud-amd64 initramfs-tools zstd systemd systemd-sysv systemd-resolved systemd-timesyncd libpam-systemd
  dbus udev apparmor kmod iproute2 procps e2fsprogs openssh-server sudo curl ca-certificates netbase'
# The guests have no route to a mirror, so they get a copy of these packages, with what they depend on and recommend.
copied='docker.io nftables iptables busybox-static redis-tools nfs-kernel-server wireguard-tools'

# inside SCRIPT: runs a script in the new root, with mounts that end with it.
inside() {
  unshare --mount --pid --fork sh -ec 'mount -t proc proc root/proc; mount --rbind /dev root/dev; chroot root sh -ec "$0"' "$1" >>log
}

# image NAME: writes the new root to a sparse file.
image() {
  mke2fs -q -t ext4 -L root -d root "$1.img" 8G >>log
}

bootstrap --variant=minbase "$suite" root
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
# systemd-resolved takes over resolv.conf, so all downloads come first.
inside "apt-get -qq update
  apt-get -qy install --download-only --no-install-recommends $(echo $system)
  apt-get -qy install --download-only $copied
  apt-get -qy install --no-install-recommends $(echo $system)"
cp root/boot/vmlinuz-* vmlinuz
cp root/boot/initrd.img-* initrd

archive=root/srv/debian
index=$archive/dists/$suite/main/binary-amd64
mkdir -p "$index" "$archive/pool" root/etc/apt/mirrors
rm root/var/cache/apt/archives/linux-image-*
for package in root/var/cache/apt/archives/*.deb; do
  file=pool/$(basename "$package" | tr -d %)
  mv "$package" "$archive/$file"
  dpkg-deb --field "$archive/$file"
  printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$archive/$file")" "$(sha256sum <"$archive/$file" | cut -d' ' -f1)"
done >"$index/Packages"
rm -r root/etc/apt/sources.list root/var/lib/apt/lists/*_*
echo file:///srv/debian >root/etc/apt/mirrors/debian.list
cat >root/etc/apt/sources.list.d/debian.sources <<END
Types: deb
URIs: mirror+file:///etc/apt/mirrors/debian.list
Suites: $suite
Components: main
Trusted: yes
END

# What cloud-init does at the first boot. The address and the host name come from the kernel's command line.
ssh-keygen -q -t ed25519 -N '' -C '' -f key
install -D -m 600 key.pub root/root/.ssh/authorized_keys
echo 'LABEL=root / ext4 rw,errors=remount-ro 0 1' >root/etc/fstab
echo '127.0.0.1 localhost' >root/etc/hosts
rm root/etc/hostname
inside "useradd --create-home --shell /bin/bash --uid 1000 --groups adm,sudo admin
  install -d -o admin -g admin /home/admin/.ssh
  install -o admin -g admin /root/.ssh/authorized_keys /home/admin/.ssh
  echo 'admin ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/admin
  systemctl enable systemd-networkd systemd-network-generator"

mv root/usr/sbin/policy-rc.d .
image fresh
cp policy-rc.d root/usr/sbin
inside "apt-get -qq update
  apt-get -qy install docker.io nftables
  apt-get -qy install --no-install-recommends nfs-kernel-server wireguard-tools"
rm root/usr/sbin/policy-rc.d
image docker
rm -r root policy-rc.d
