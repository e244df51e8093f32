#!/bin/sh
# Moves the settings file $1 to $2, restarts the units in the remaining arguments, and then restarts those in $3 without
# waiting. This is a single command so that a broken connection cannot leave new settings that the agent does not use,
# in which case the next run would find nothing to change.
mv -f -- "$1" "$2" || exit 1
sync -- "${2%/*}"
later=$3
shift 3
systemctl daemon-reload || exit 1
systemctl restart -- "$@" || exit
# shellcheck disable=SC2086 # The variable is a list of units.
if [ -n "$later" ]; then systemctl --no-block restart -- $later; fi
