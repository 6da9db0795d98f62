# Hands this host's link and address to a virtual machine with Debian's kernel, which runs the script $2.
# $1 is where install.sh has run.
address=$(ip -4 -brief address show eth0 | awk '{print $3}')
number=${address##*.}
ip address flush eth0
ip link add switch up type bridge
ip tuntap add guest mode tap
for link in eth0 guest; do ip link set $link master switch up; done
# QEMU checks each write to a page that has held code. With `erms` and `fsrm` the kernel writes byte by byte, and with
# `init_on_alloc` twice, so a guest that reuses such pages when its memory runs out would stall for a minute.
exec qemu-system-x86_64 -accel tcg -cpu max,-erms,-fsrm -m 2G -nodefaults -display none -serial stdio -no-reboot \
  -kernel "$1/vmlinuz" -initrd "$1/initrd" \
  -append "console=ttyS0 quiet panic=-1 mitigations=off nokaslr init_on_alloc=0 address=$address script=$2" \
  -virtfs local,path=/,mount_tag=machine,security_model=none,readonly=on,multidevs=remap \
  -nic "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:$(printf %02x "${number%/*}")"
