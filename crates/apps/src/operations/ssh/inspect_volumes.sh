#!/bin/sh
# Usage: inspect_volumes.sh NAME...
# Prints one line of JSON for each of these volumes that exists.

volumes=$(docker volume ls --quiet) || exit
for name; do
    if printf '%s\n' "$volumes" | grep -qxF -e "$name"; then
        docker volume inspect --format '{{json .}}' -- "$name" || exit
    fi
done
