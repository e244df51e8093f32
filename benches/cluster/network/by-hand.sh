#!/bin/sh
# Sets up one end of a WireGuard tunnel, and the Docker network `by-hand`, without corediscover. The private key is in
# /run/by-hand.key.
implementation=$1 mtu=$2 block=$3 peer_block=$4 peer_address=$5 peer_key=$6
port=51820

if [ "$implementation" = kernel ]; then
  ip link add wg0 type wireguard
else
  # A unit gives the process the same share of the CPU as corediscover's. Debian 12 names the binary `wireguard`.
  systemd-run --unit=by-hand "$(command -v wireguard-go || command -v wireguard)" --foreground wg0
  until [ -S /run/wireguard/wg0.sock ]; do sleep 0.1; done
fi
/tools/ld.so --library-path /tools /tools/wg set wg0 listen-port "$port" private-key /run/by-hand.key \
  peer "$peer_key" endpoint "$peer_address:$port" allowed-ips "$peer_block"
ip link set wg0 mtu "$mtu" up
ip route add "$peer_block" dev wg0

docker network create --subnet "$block" --opt com.docker.network.bridge.name=br-by-hand \
  --opt "com.docker.network.driver.mtu=$mtu" by-hand
# This rule must precede the masquerading rule that Docker has just inserted.
iptables -t nat -I POSTROUTING -o wg0 -j RETURN
iptables -I DOCKER-USER -i wg0 -o br-by-hand -j ACCEPT
