# Hands this host's link and address to a virtual machine. Usage: boot.sh DIRECTORY IMAGE HOSTNAME QEMU, where install.sh has
# run in DIRECTORY, and QEMU is unpacked in the last. Changes to the disk survive a reboot, and end with this process.
address=$(ip -4 -brief address show eth0 | awk '{sub("/.*", "", $3); print $3}')
router=$(ip -4 route show default | awk '{print $3}')
ip address flush eth0
ip link add switch up type bridge
ip tuntap add guest mode tap
for link in eth0 guest; do ip link set $link master switch up; done
# QEMU checks each write to a page that has held code. With `erms` and `fsrm` the kernel writes byte by byte, and with
# `init_on_alloc` twice, so a guest that reuses such pages when its memory runs out would stall for a minute.
# Westmere has neither, nor AVX and five-level paging, which are slow to emulate. Without random addresses, QEMU reuses
# a program's translation.
emulation='mitigations=off nokaslr norandmaps init_on_alloc=0'
export QEMU_MODULE_DIR="$4/root/usr/lib/x86_64-linux-gnu/qemu"
firmware=$4/root/usr/share
exec "$4/bin/qemu-system-x86_64" -L "$firmware/qemu" -L "$firmware/seabios" -L "$4/root/usr/lib/ipxe/qemu" \
  -accel tcg -cpu Westmere -smp 2 -m 2G -nodefaults -display none -serial stdio -device virtio-rng-pci,addr=9 \
  -kernel "$1/vmlinuz" -initrd "$1/initrd" \
  -append "root=LABEL=root ro console=ttyS0 quiet $emulation systemd.hostname=$3 ip=$address::$router:255.255.255.0::ens3:none" \
  -drive "file=$1/$2.img,format=raw,if=virtio,snapshot=on" \
  -netdev tap,id=link,ifname=guest,script=no,downscript=no \
  -device "virtio-net-pci,netdev=link,addr=3,mac=52:54:00:00:00:$(printf %02x "${address##*.}")"
