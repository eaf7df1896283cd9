#!/usr/bin/env bash
# Runs the tests of the fence against a PostgreSQL of their own, as an ordinary role. Needs the server's programs and psql.
set -euo pipefail
cd "$(dirname "$0")/.."

PATH=$PATH:$(printf '%s:' /usr/lib/postgresql/*/bin)
folder=$(mktemp -d)
# PostgreSQL does not run as root.
as_owner() { if [ "$(id -u)" = 0 ]; then (cd "$folder" && runuser -u nobody -- env "PATH=$PATH" "$@"); else "$@"; fi; }
trap 'as_owner pg_ctl --pgdata "$folder/data" --mode immediate --silent stop; rm -rf "$folder"' EXIT
if [ "$(id -u)" = 0 ]; then chown nobody "$folder"; fi

as_owner initdb --pgdata "$folder/data" --username admin --auth trust --no-sync >/dev/null
as_owner pg_ctl --pgdata "$folder/data" --log "$folder/log" --silent --options "-c listen_addresses= -k $folder" start
psql --host "$folder" --quiet --command 'CREATE ROLE shop LOGIN' --command 'CREATE DATABASE shop OWNER shop' postgres admin
psql --host "$folder" --tuples-only --command 'SHOW server_version' shop shop

TEST_POSTGRES="host=$folder user=shop dbname=shop" cargo nextest run --run-ignored only -E 'test(/::postgres::/)'
