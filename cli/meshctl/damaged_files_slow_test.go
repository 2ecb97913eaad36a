//go:build slow && linux

package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/mesh/meshtest"
)

// TestDamagedFiles empties and truncates each file of a used home in turn. The home must then work, or be refused with
// an error that names the file and a next step.
//
// Slow: It starts a process twice for each file of four homes.
func TestDamagedFiles(t *testing.T) {
	c := newCluster(proctest.New(t), 3)
	c.addProvider("p")
	c.AddTenant("t", 100)
	module := c.WriteFile("job.wasm", meshtest.Guest{Steps: 1, Pause: 60 * time.Millisecond, Says: "done\n"}.Wasm())
	c.Check(os.WriteFile(c.Path("input"), make([]byte, 100_000), 0o600))
	submit := func(tenant string, flags ...string) error {
		out, err := c.Try(tenant, append([]string{"submit", module, "--input", "x=input"}, flags...)...)
		if err == nil && !strings.HasPrefix(out, "done") {
			err = fmt.Errorf("the job printed %q", out)
		}
		return err
	}
	near := []string{"--near", c.NodeID("c")}
	c.Check(submit("t", near...))
	c.Check(submit("solo"))
	oldest := strings.Fields(c.Run("solo", "job", "list", "-o", "name"))[0]
	c.Check(submit("solo"))

	c.damageEachFile("t", func() error { return submit("t") })
	var jobs []struct{ Job string }
	c.damageEachFile("solo", func() error {
		if err := submit("solo"); err != nil {
			return err
		}
		c.Decode(&jobs, "solo", "job", "list")
		if len(jobs) != 3 {
			t.Errorf("the ledger has %d jobs, want 3", len(jobs))
		}
		// An output may be lost with the only disk that held it, but must not change.
		if out, err := c.Try("solo", "job", "logs", oldest); err == nil && out != "done" {
			t.Errorf("an earlier job printed %q", out)
		}
		return nil
	})
	c.damageEachFile("c", func() error {
		return c.withNode("c", func() error {
			err := submit("t", near...)
			c.Until("the keeper to vote and have every entry", c.keepersAgree)
			return err
		})
	})
	c.damageEachFile("p", func() error { return c.withNode("p", func() error { return submit("t") }) })
	c.checkLedger(c.observer(), "t")
}

func (c *cluster) keepersAgree() bool {
	var keepers []struct {
		Votes   bool
		Entries uint64
	}
	c.Decode(&keepers, "t", "mesh", "keeper", "list")
	return keepers[0].Votes && len(slices.Compact(keepers)) == 1
}

// damageEachFile kills a party's node, and calls use with each damaged version of its home. It then restores the home.
func (c *cluster) damageEachFile(name string, use func() error) {
	c.StopNode(name, syscall.SIGKILL)
	home := c.Path(name)
	intact := home + ".intact"
	c.Check(os.Rename(home, intact))
	worked, refused := 0, 0
	c.Check(filepath.WalkDir(intact, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err != nil || info.Size() == 0 {
			return err
		}
		file := home + strings.TrimPrefix(path, intact)
		for _, size := range []int64{0, info.Size() / 2} {
			c.Check(exec.Command("cp", "-a", intact, home).Run())
			c.Check(os.Truncate(file, size))
			if err := use(); err == nil {
				worked++
			} else {
				refused++
				if !explains(err.Error(), file) {
					c.Errorf("%s cut to %d bytes: %v", file, size, err)
				}
			}
			c.Check(os.RemoveAll(home))
		}
		return nil
	}))
	c.Logf("%s: %d damaged homes worked, %d were refused", name, worked, refused)
	if worked == 0 || refused == 0 {
		c.Errorf("%s: want both caches and keys among the files", name)
	}
	c.Check(os.Rename(intact, home))
	if c.Node(name) != nil {
		c.StartNode(name)
	}
}

// explains reports whether an error names a file, or the database that it belongs to, and says what to do.
func explains(text, file string) bool {
	for _, database := range []string{"/ledger/", "/quorum/"} {
		if before, _, ok := strings.Cut(file, database); ok {
			file = before + strings.TrimSuffix(database, "/")
		}
	}
	return strings.Contains(text, file) && !strings.Contains(text, "goroutine ") &&
		(strings.Contains(text, "try: ") || strings.Contains(text, "away"))
}

// withNode calls use while a party's node runs. If the node exits by itself, it returns the node's output instead.
func (c *cluster) withNode(name string, use func() error) error {
	before := len(c.LogOf(name))
	node, err := c.TryNode(name)
	if err != nil {
		return err
	}
	err = use()
	if node.Exited() {
		return fmt.Errorf("the node exited: %s", c.LogOf(name)[before:])
	}
	c.StopNode(name, syscall.SIGTERM)
	return err
}
