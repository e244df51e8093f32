#!/bin/sh
# Usage: measure.sh FILES_MAX DIRECTORY STORE...
# Prints restic's version, the disk of DIRECTORY, and a line for each volume or path: its disk, its files and its KiB.
# A disk is the type of its file system, its block size, and its total and free blocks.

print_disk() {
    existing=$1
    until [ -e "$existing" ]; do existing=$(dirname -- "$existing"); done
    stat --file-system --printf '%T %S %b %a ' -- "$existing"
}

limit=$(($1 + 1))
printf '%s\n' "$(PATH=/opt/bin:/usr/local/bin:/usr/bin restic version 2> /dev/null | head -n 1 | grep . || echo none)"
print_disk "$2" && echo || exit
shift 2
for store; do
    case $store in
        /*) path=$store ;;
        *) path=$(docker volume inspect --format '{{.Mountpoint}}' -- "$store" 2> /dev/null) ||
            path=$(docker info --format '{{.DockerRootDir}}')/volumes/$store/_data || exit ;;
    esac
    print_disk "$path" || exit
    # Files can disappear meanwhile.
    find -H "$path" -printf '%k\n' 2> /dev/null | head -n $limit | awk '{ sum += $1 } END { printf "%d %.0f\n", NR, sum }'
done
