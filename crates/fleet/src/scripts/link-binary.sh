#!/bin/sh
# Puts the binary $1 on the PATH with a symlink at $2, unless it is already on the PATH, the name is taken or that
# directory is read-only. Systems where it is read-only have `/opt/bin` on the PATH.
case ":$PATH:" in *":${1%/*}:"*) exit 0 ;; esac
if [ -e "$2" ] || [ -L "$2" ] || ! [ -w "${2%/*}" ]; then exit 0; fi
ln -s -- "$1" "$2"
