#!/bin/sh
# Usage: until_disconnected.sh PROGRAM [ARGUMENT...]
# Runs a program until standard input ends. sshd does not signal a command when its connection closes, and an old
# journalctl notices that only when it next writes.

exec 3<&0
"$@" &
command=$!
{ read -r _ <&3; kill "$command"; } > /dev/null 2>&1 &
watcher=$!
wait "$command"
code=$?
kill "$watcher" 2> /dev/null
exit "$code"
