#!/bin/sh
# Writes standard input to the file $1 with mode $2 if its SHA-512 is $3. The file is replaced atomically, and an
# incomplete copy is discarded. New directories are world-readable, like system directories.
set -e
directory=$(dirname -- "$1")
umask 022
mkdir -p -- "$directory"
new="$directory/.${1##*/}.$$.new"
trap 'rm -f -- "$new"' EXIT
umask 077
cat >"$new"
set -- "$1" "$2" "$3" "$(sha512sum <"$new")"
[ "${4%% *}" = "$3" ] || { echo 'the upload is incomplete' >&2; exit 1; }
chmod -- "$2" "$new"
sync -- "$new"
mv -f -- "$new" "$1"
sync -- "$directory"
