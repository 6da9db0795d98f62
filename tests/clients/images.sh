# Makes the images of helm.txt from programs of this machine. A tag that exists is kept.
set -e
image() { docker image inspect "$1" || tar -ch $2 | docker import --change "CMD $3" - "$1"; }

# The image has BusyBox at the same path as this machine, which need not be in a container's PATH.
box=$(command -v busybox)
serve="echo ahoy >index.html; $box httpd; trap exit TERM; $box sleep 86400 & wait"
image skiff-test/httpd:1 "$box" "[\"$box\", \"sh\", \"-c\", \"$serve\"]"

# Python, with only the modules and libraries that the webhook loads.
python=$(realpath "$(command -v python)")
modules=$(cd harbour; $python -BSc 'import sys, webhook; del sys.modules["webhook"]
print(*{getattr(module, "__file__", "") for module in sys.modules.values()})')
libraries=$(ldd $python $modules | grep -o '/[^ ]* ' | sort -u)
image skiff-test/python:1 "$python $modules $libraries" "[\"$python\", \"-S\", \"/hook/webhook.py\"]"
