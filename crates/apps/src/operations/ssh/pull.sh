#!/bin/sh
# Usage: pull.sh REPOSITORY [FLAG...] REFERENCE
# Pulls an image with the Docker configuration on standard input, if there is one. A new image gets a tag in REPOSITORY.

# The configuration has a password, and /run is in memory.
directory=$(mktemp -d -p /run) || exit
trap 'rm -rf "$directory"' EXIT HUP INT TERM
cat > "$directory/config.json"
[ ! -s "$directory/config.json" ] || export DOCKER_CONFIG="$directory"

repository=$1
shift
for reference; do :; done
image_id() { docker image inspect --format '{{.Id}}' -- "$reference" 2> /dev/null; }
before=$(image_id)
docker pull --quiet "$@" || exit
after=$(image_id)
[ "$after" = "$before" ] || docker tag -- "$reference" "$repository:${after#sha256:}"
