#!/bin/sh
# Usage: find_stores.sh PROJECT STORE...
# Prints a line for each volume or path: `-` if there is no such data, or else `+` and the running containers that use
# it. Unrelated containers often share a directory, so only those of the Compose project count there.

volumes=$(docker volume ls --quiet) || exit
project=$1
shift

print_users() {
    printf '+ %s\n' "$(docker ps --filter "volume=$store" --format '{{.Names}}' "$@" | tr '\n' ' ')"
}

has_content() {
    if [ -d "$1" ]; then [ -n "$(find "$1/" -mindepth 1 -print -quit)" ]; else [ -s "$1" ]; fi
}

for store; do
    case $store in
        /*) if has_content "$store"; then print_users --filter "label=com.docker.compose.project=$project"; else echo -; fi ;;
        *) if printf '%s\n' "$volumes" | grep -qxF -e "$store"; then print_users; else echo -; fi ;;
    esac
done
