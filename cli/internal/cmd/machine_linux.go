package cmd

import (
	"os"
	"strconv"
	"strings"

	"idlemesh/mesh/humanize"
)

// udpBuffers checks the kernel's limits on UDP socket buffers. Bulk transfers lose packets if the buffers are small.
func udpBuffers() finding {
	const want = 7 << 20
	small := ""
	for _, name := range []string{"rmem_max", "wmem_max"} {
		b, err := os.ReadFile("/proc/sys/net/core/" + name)
		if err != nil {
			continue
		}
		n, err := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
		if err == nil && n < want {
			small += " " + name + " " + humanize.Size(n)
		}
	}
	if small != "" {
		return warn("sysctl -w net.core.rmem_max=7500000 net.core.wmem_max=7500000",
			"too small for fast transfers:%s", small)
	}
	return ok("large enough")
}
