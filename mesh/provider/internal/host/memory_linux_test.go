package host

import (
	"fmt"
	"testing"
	"testing/fstest"

	"idlemesh/mesh/provider/policy"
)

func TestHostMemoryRespectsCgroups(t *testing.T) {
	const g = 1 << 30
	for name, tc := range map[string]struct {
		files            map[string]any
		total, available uint64
	}{
		"no cgroup": {nil, 16 * g, 12 * g},
		"no limit": {map[string]any{
			"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "max\n", "sys/fs/cgroup/a/memory.current": 9 * g,
		}, 16 * g, 12 * g},
		"a container, whose page cache is available": {map[string]any{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": 4 * g, "sys/fs/cgroup/memory.current": 4 * g,
			"sys/fs/cgroup/memory.stat": fmt.Sprintf("anon %d\nactive_file %d\ninactive_file %d\n", g, g, 2*g),
		}, 4 * g, 3 * g},
		"the limit of a slice": {map[string]any{
			"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": 10 * g,
			"sys/fs/cgroup/a/memory.high": 8 * g, "sys/fs/cgroup/a/memory.current": 9 * g,
		}, 8 * g, 0},
		"version 1, mounted at the container's group": {map[string]any{
			"proc/self/cgroup":                           "5:cpu:/other\n4:memory:/docker/x\n0::/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": 6 * g, "sys/fs/cgroup/memory/memory.usage_in_bytes": 3 * g,
			"sys/fs/cgroup/memory/memory.stat": fmt.Sprintf("inactive_file 0\ntotal_inactive_file %d\n", g),
		}, 6 * g, 4 * g},
	} {
		root := fstest.MapFS{"proc/meminfo": {
			Data: []byte("MemTotal:  16777216 kB\nMemAvailable:  12582912 kB\nSwapTotal:  1048576 kB\n"),
		}}
		for path, content := range tc.files {
			root[path] = &fstest.MapFile{Data: fmt.Append(nil, content)}
		}
		got, withSwap := readHostMemory(root)
		if want := (policy.HostMemory{Total: tc.total, Available: tc.available}); got != want || withSwap != 17*g {
			t.Errorf("%s: got %+v and %d with swap, want %+v", name, got, withSwap, want)
		}
	}
}
