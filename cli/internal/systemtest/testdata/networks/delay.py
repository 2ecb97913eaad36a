#!/usr/bin/env python3
# Delays IPv4 packets for TestNetworks, on kernels that lack netem: delay.py DEVICE FAR_ADDR FAR_MS NEAR_MS
# It creates the TUN device DEVICE and returns each packet that is routed to it after half a round trip. The round trip
# is FAR_MS for packets from or to FAR_ADDR, and NEAR_MS for the others.
import fcntl
import heapq
import os
import select
import socket
import struct
import sys
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000

device, far, far_ms, near_ms = sys.argv[1:]
far = socket.inet_aton(far)
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
queue = []
while True:
    timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
    if select.select([tun], [], [], timeout)[0]:
        packet = os.read(tun, 65536)
        round_trip = far_ms if far in (packet[12:16], packet[16:20]) else near_ms
        heapq.heappush(queue, (time.monotonic() + float(round_trip) / 2000, packet))
    while queue and queue[0][0] <= time.monotonic():
        os.write(tun, heapq.heappop(queue)[1])
