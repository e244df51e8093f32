#!/bin/sh
# Begins every probe. `field NAME` begins a field, whose value is the output up to the next field. `file_field NAME PATH`
# reports a file with its length; only its name may contain spaces.
export LC_ALL=C
has() { command -v "$1" >/dev/null; }
field() { printf '\n\036%s\n' "$1"; }
file_field() { field "$1 $(wc -c <"$2")"; cat "$2"; }
