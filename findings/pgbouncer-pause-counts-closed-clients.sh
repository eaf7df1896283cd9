#!/usr/bin/env bash
# PgBouncer 1.18.0: while a database is paused, a client that sends a query and then disconnects is still counted as
# waiting, and keeps its slot in `max_client_conn` until RESUME.
#
# An application that times out and reconnects during a PAUSE therefore uses up one slot per attempt. Back off between
# attempts, and leave room in `max_client_conn` for the longest pause that you plan.
# Observed after five clients had disconnected: 5 waiting clients during the pause, and 0 after RESUME.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq pgbouncer=1.18.0-1+deb12u2 libevent-2.1-7 libc-ares2 2>/dev/null
for package in *.deb; do dpkg-deb --extract "$package" debian; done
micromamba create --quiet --yes --prefix "$folder/conda" --channel conda-forge postgresql=18.6 >/dev/null
export PATH=$folder/conda/bin:$PATH PGHOST=$folder PGUSER=app

# Neither server runs as root.
unprivileged=()
if [ "$(id -u)" = 0 ]; then
  chown nobody "$folder"
  unprivileged=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
"${unprivileged[@]}" initdb --pgdata data --username app --auth trust --no-sync >/dev/null
"${unprivileged[@]}" postgres -D data -k "$folder" -c listen_addresses= 2>postgres.log &
echo '"app" ""' >users.txt
cat >pgbouncer.ini <<INI
[databases]
postgres = host=$folder
[pgbouncer]
unix_socket_dir = $folder
auth_type = trust
auth_file = users.txt
admin_users = app
pool_mode = transaction
INI
until pg_isready --quiet; do sleep 0.1; done
LD_LIBRARY_PATH=$(echo "$folder"/debian/usr/lib/*-linux-gnu) "${unprivileged[@]}" debian/usr/sbin/pgbouncer pgbouncer.ini 2>pgbouncer.log &

query() { psql --port 6432 --no-psqlrc --quiet --tuples-only --no-align --dbname "$1" --command "$2"; }
waiting() { query pgbouncer 'SHOW CLIENTS' | grep -c '|waiting|' || true; }
until query postgres 'SELECT 1' >/dev/null 2>&1; do sleep 0.1; done

query pgbouncer 'PAUSE postgres'
for _ in 1 2 3 4 5; do timeout 1 psql --port 6432 --dbname postgres --command 'SELECT 1' || true; done
sleep 2
during=$(waiting)
query pgbouncer 'RESUME postgres'
sleep 2
after=$(waiting)
echo "waiting clients: $during during the pause, $after after RESUME"
[ "$during" = 5 ] && [ "$after" = 0 ]
