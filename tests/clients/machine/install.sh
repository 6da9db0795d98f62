#!/bin/sh -e
# Builds ./root: a minimal Debian 12 with systemd, sshd and Docker's dependencies.
PATH=$PATH:/usr/sbin:/sbin
packages=systemd,systemd-sysv,dbus,openssh-server,openssh-client,sudo,nftables,iptables,kmod,iproute2,procps,runc,curl
bootstrap --variant=minbase --include=$packages bookworm root
rm -r root/var/cache/apt/archives/*.deb root/var/lib/apt/lists/*_* root/usr/share/doc/* root/usr/share/locale

# The machines share the kernel of the machine that runs the tests, so they must not configure it.
for unit in systemd-sysctl.service systemd-binfmt.service systemd-modules-load.service systemd-pstore.service \
  proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount sys-kernel-config.mount sys-kernel-debug.mount \
  sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount systemd-journald-audit.socket \
  getty.target console-getty.service timers.target; do
  ln -sf /dev/null "root/etc/systemd/system/$unit"
done
printf '[Journal]\nReadKMsg=no\n' >root/etc/systemd/journald.conf
: >root/etc/machine-id
echo 'nameserver 127.0.0.1' >root/etc/resolv.conf

# boot.sh adds the files of Docker's packages, with their units. This is what the packages' scripts do.
chroot root groupadd --system docker
mkdir -p root/etc/systemd/system/sockets.target.wants
ln -s /usr/lib/systemd/system/docker.socket root/etc/systemd/system/sockets.target.wants/
for unit in containerd docker; do
  ln -s "/usr/lib/systemd/system/$unit.service" root/etc/systemd/system/multi-user.target.wants/
done

# root on each machine can log in to the others, as root or as the user `admin`, who may use sudo.
chroot root sh -e <<'END'
mkdir -p /root/.ssh
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/etc/ssh/ssh_known_hosts
useradd --create-home admin
install -D -o admin /root/.ssh/authorized_keys /home/admin/.ssh/authorized_keys
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
END
