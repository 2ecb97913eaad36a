package host

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"idlemesh/mesh/provider/policy"
)

// Memory returns the RAM that this process can use within its cgroups, and the machine's bytes of RAM and swap.
func Memory() (_ policy.HostMemory, withSwap uint64) { return readHostMemory(os.DirFS("/")) }

// readHostMemory implements Memory by reading /proc and the cgroup files below root.
func readHostMemory(root fs.FS) (m policy.HostMemory, withSwap uint64) {
	info := readCounters(root, "proc/meminfo")
	if _, known := info["MemAvailable"]; !known {
		return m, 0
	}
	m = policy.HostMemory{Total: info["MemTotal"] << 10, Available: info["MemAvailable"] << 10}
	withSwap = m.Total + info["SwapTotal"]<<10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // Without the file, no cgroup limits the process.
	for line := range strings.Lines(string(groups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(fields) < 3:
		case fields[1] == "":
			m = cgroupV2.limit(root, fields[2], m)
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			m = cgroupV1.limit(root, fields[2], m)
		}
	}
	return m, withSwap
}

// A cgroupLayout names the files of the memory controller in one version of cgroups.
type cgroupLayout struct {
	mount      string
	limits     []string
	usage      string
	statPrefix string // starts the names of the counters in memory.stat that include descendants
}

var (
	cgroupV1 = cgroupLayout{
		mount: "sys/fs/cgroup/memory", limits: []string{"memory.limit_in_bytes"}, usage: "memory.usage_in_bytes",
		statPrefix: "total_",
	}
	cgroupV2 = cgroupLayout{mount: "sys/fs/cgroup", limits: []string{"memory.max", "memory.high"}, usage: "memory.current"}
)

// limit lowers m to the limits of a cgroup and its ancestors. A container may see only the end of that path, mounted as
// the root.
func (c cgroupLayout) limit(root fs.FS, group string, m policy.HostMemory) policy.HostMemory {
	machine := m.Total
	for group = path.Join("/", group); ; group = path.Dir(group) {
		dir := path.Join(c.mount, group)
		for _, name := range c.limits {
			if limit, ok := readNumber(root, path.Join(dir, name)); ok && limit < machine {
				m.Total = min(m.Total, limit)
				m.Available = min(m.Available, limit-min(limit, c.used(root, dir)))
			}
		}
		if group == "/" {
			return m
		}
	}
}

// used returns the bytes that a cgroup holds, apart from the page cache and the slabs that the kernel can reclaim.
func (c cgroupLayout) used(root fs.FS, dir string) uint64 {
	usage, _ := readNumber(root, path.Join(dir, c.usage))
	stat := readCounters(root, path.Join(dir, "memory.stat"))
	reclaimable := stat[c.statPrefix+"active_file"] + stat[c.statPrefix+"inactive_file"] + stat["slab_reclaimable"]
	return usage - min(usage, reclaimable)
}

func readNumber(root fs.FS, name string) (uint64, bool) {
	text, _ := fs.ReadFile(root, name) // A missing file fails to parse, as does the word "max".
	n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return n, err == nil
}

// readCounters parses a file with a name and a number on each line.
func readCounters(root fs.FS, name string) map[string]uint64 {
	text, _ := fs.ReadFile(root, name) // A missing file has no counters.
	all := map[string]uint64{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) >= 2 {
			all[strings.TrimSuffix(fields[0], ":")], _ = strconv.ParseUint(fields[1], 10, 64)
		}
	}
	return all
}
