#!/bin/sh
# Prints the Raft directories that a purge would delete: the agent's, and those that an earlier `down` has set aside.
for data in /var/lib/corediscover /var/lib/private/corediscover; do
  for log in "$data"/raft "$data"/*/raft; do if [ -d "$log" ]; then echo "$log"; fi; done
done
