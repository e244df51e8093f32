#!/bin/sh
# Prints the agent's keyring, or the initial key file if the agent has never started. Contains no user input.
for file in /var/lib/private/corediscover/keyring.json /var/lib/corediscover/keyring.json \
  /etc/corediscover/cluster-key; do
  if [ -f "$file" ]; then cat "$file"; exit; fi
done
