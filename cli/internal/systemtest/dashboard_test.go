//go:build slow && linux

package systemtest

import (
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/sandbox/sandboxtest"
)

// TestDashboard drives each page in Chromium, and checks it with axe-core. If SCREENSHOTS is the absolute path of a
// directory, it saves screenshots there.
func TestDashboard(t *testing.T) {
	t.Parallel()
	dir := proctest.Source(t, "cli/internal/dashboard/testdata")
	proctest.Need(t, "node", "chromium", dir+"/node_modules")
	for _, script := range []string{"pages", "team"} {
		t.Run(script, func(t *testing.T) {
			m := newMesh(t)
			m.Timeout = 15 * time.Minute // The script limits each of its steps.
			draw := m.WriteFile("draw.wasm", sandboxtest.Build(t, dir+"/draw"))
			t.Log(m.tool("node", dir+"/"+script+".mjs", m.Program, draw, m.randomModel()))
		})
	}
}
