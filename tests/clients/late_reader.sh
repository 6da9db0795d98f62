# late_reader.sh CLIENT POD: a command fills every buffer and ends. A reader that comes seconds later gets all.
set -eo pipefail
fill='/bin/dd if=/dev/zero bs=4096 & until [ "${n-x}" = "$was" ]; do was=$n; sleep 0.5; n=$(grep wchar /proc/$!/io); done'
in_pod=("$1" exec "$2" -c main -- sh -c)
got=$("${in_pod[@]}" "$fill"'; kill $!; echo $n >/tmp/written' | {
    "${in_pod[@]}" 'until [ -s /tmp/written ]; do sleep 0.1; done; sleep 3'
    wc -c
})
written=$("${in_pod[@]}" 'tr -dc 0-9 </tmp/written')
echo "$got of $written"
[ "$got" -ge "$written" ]
