#!/bin/sh
# An address hook that points a DNS record at this machine, with a dynamic update (RFC 2136). It needs nsupdate and ip.
# Its settings are in a file of its own name with `.conf` added:
#   NAME    the record, such as www.example.org
#   SERVER  the IP address of the zone's primary server, and PORT if that is not 53
#   KEY     the file with the TSIG key
#   PUBLIC  this machine's address, if that is not the one from which it reaches the server
set -eu
# shellcheck source=/dev/null
. "$0.conf"
public=${PUBLIC:-$(ip -4 route get "$SERVER" | sed -n 's/.* src \([0-9.]*\).*/\1/p')}
exec nsupdate -t 10 -k "$KEY" <<END
server $SERVER ${PORT:-53}
update delete $NAME. A
update add $NAME. 30 A $public
send
END
