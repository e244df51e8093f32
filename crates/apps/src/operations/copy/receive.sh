#!/bin/sh
# Usage: receive.sh TOKEN SOURCE DESTINATION [FLAG...]
# Copies the tar archive on standard input into a container. SOURCE is a path in the archive, or `-` for the whole
# archive. The input ends with TOKEN. Docker would unpack a truncated archive as far as it goes, so it gets only
# a complete one.

token=$1
source=$2
destination=$3
shift 3

directory=$(mktemp -d -p /var/tmp corediscover-cp.XXXXXX) || exit
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT PIPE TERM
archive=$directory/archive

cat > "$archive" || exit
if [ "$(tail -c "${#token}" "$archive" | tr -d '\0')" != "$token" ]; then
    echo 'the transfer was interrupted' >&2
    exit 1
fi
truncate -s "-${#token}" "$archive" || exit

if [ "$source" = - ]; then
    tar -tf "$archive" > /dev/null || exit
    docker cp "$@" -- - "$destination" < "$archive"
else
    mkdir "$directory/files" || exit
    tar -xpf "$archive" --numeric-owner --warning=no-timestamp -C "$directory/files" || exit
    rm "$archive"
    docker cp "$@" -- "$directory/files/$source" "$destination"
fi
