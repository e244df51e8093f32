#!/bin/sh
# Runs `snapshot save` into a private directory and prints the file. The directory is also removed if the connection
# breaks.
directory=$(mktemp -d) || exit
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT PIPE TERM
"$@" "$directory/snapshot" >/dev/null && cat "$directory/snapshot"
