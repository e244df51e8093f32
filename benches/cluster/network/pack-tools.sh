#!/bin/sh
# Copies this machine's iperf3 and wg into the directory $1, with their libraries and the dynamic loader, so that they
# run in an empty container and with any version of glibc.
for name in iperf3 wg; do
  program=$(command -v "$name")
  cp "$program" "$1"
  ldd "$program" | awk '$2 == "=>" { print $3 }' | xargs cp -t "$1"
done
cp "$(ldd "$program" | awk '$1 ~ /^\// { print $1 }')" "$1/ld.so"
