#!/bin/sh
# Checks that fleet may write the unit file $1: either the marker file $2 shows that fleet created it, or it does not
# exist.
[ -e "$2" ] && exit 0
if [ -e "$1" ] || [ -L "$1" ]; then exit 3; fi
exit 0
