# Unpacks Debian's kernel and NFS server into this folder. Makes an initramfs that takes this machine's
# files for the guest's, keeps all changes in memory, and runs what the kernel's parameter `script` names.
PATH=$PATH:/usr/sbin:/sbin
apt-get update -qq
kernel=$(apt-cache depends linux-image-amd64 | awk '/Depends/ {print $2; exit}')
apt-get download -qq "$kernel" busybox-static nfs-kernel-server libtirpc3 libwrap0 libnsl2 libsqlite3-0 libxml2 libicu72
for package in *.deb; do dpkg -x "$package" . && rm "$package"; done
mv boot/vmlinuz-* vmlinuz
version=$(ls lib/modules)
depmod -b . "$version"
mkdir -p initramfs/bin
cp bin/busybox initramfs/bin
modprobe -d . -S "$version" -a --show-depends virtio_pci virtio_net 9pnet_virtio 9p overlay >modules
awk '$1 == "insmod" && !seen[$2]++ {printf "cp %s initramfs/%02d.ko\n", $2, NR}' modules | sh -e
cat >initramfs/init <<END
#!/bin/busybox sh
/bin/busybox --install -s /bin
for module in /*.ko; do insmod \$module; done
mkdir /machine /own /new
mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 machine /machine
mount -t tmpfs own /own && mkdir /own/upper /own/work
mount -t overlay -o lowerdir=/machine,upperdir=/own/upper,workdir=/own/work root /new
rm -rf /new/lib/modules && ln -s "$PWD/lib/modules" /new/lib/modules
GUEST="$PWD" exec switch_root /new /bin/sh "\$script"
END
chmod +x initramfs/init
(cd initramfs && find . | bin/busybox cpio -o -H newc) >initrd
