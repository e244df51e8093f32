#!/bin/sh
# Runs a command with one more argument: a private HCL file with the content of standard input.
directory=$(mktemp -d) || exit
trap 'rm -rf "$directory"' EXIT
cat >"$directory/secure.hcl" && "$@" "$directory/secure.hcl"
