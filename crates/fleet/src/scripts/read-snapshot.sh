#!/bin/sh
# Like print-snapshot.sh, but writes the input to the file before it runs `snapshot restore`.
directory=$(mktemp -d) || exit
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT PIPE TERM
cat >"$directory/snapshot" && "$@" "$directory/snapshot"
