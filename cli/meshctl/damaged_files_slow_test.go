//go:build slow && linux

package main

import (
	"context"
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

	"idlemesh/mesh/meshtest"
)

// TestDamagedFiles empties and truncates each file of a used home in turn. The home must then work, or be refused with
// an error that names the file and a next step.
//
// Slow: It starts a process twice for each file of four homes.
func TestDamagedFiles(t *testing.T) {
	c := newCluster(t, "meshctl", 3, false)
	c.addProvider("p")
	c.addTenant("t", 100)
	module := c.module("job", meshtest.Guest{Steps: 1, Pause: 60 * time.Millisecond, Says: "done\n"}.Wasm())
	c.check(os.WriteFile(filepath.Join(c.dir, "input"), make([]byte, 100_000), 0o600))
	submit := func(tenant string, flags ...string) error {
		out, err := c.try(tenant, append([]string{"submit", module, "--input", "x=input"}, flags...)...)
		if err == nil && !strings.HasPrefix(out, "done") {
			err = fmt.Errorf("the job printed %q", out)
		}
		return err
	}
	near := []string{"--near", c.run("c", "key", "show", "--node", "-o", "name")}
	c.check(submit("t", near...))
	c.check(submit("solo"))
	oldest := strings.Fields(c.run("solo", "job", "list", "-o", "name"))[0]
	c.check(submit("solo"))

	c.damageEachFile("t", func() error { return submit("t") })
	var jobs []struct{ Job string }
	c.damageEachFile("solo", func() error {
		if err := submit("solo"); err != nil {
			return err
		}
		c.decode(&jobs, "solo", "job", "list")
		if len(jobs) != 3 {
			t.Errorf("the ledger has %d jobs, want 3", len(jobs))
		}
		// An output may be lost with the only disk that held it, but must not change.
		if out, err := c.try("solo", "job", "logs", oldest); err == nil && out != "done" {
			t.Errorf("an earlier job printed %q", out)
		}
		return nil
	})
	c.damageEachFile("c", func() error {
		return c.withNode("c", func() error {
			err := submit("t", near...)
			c.until("the keeper to vote and have every entry", c.keepersAgree)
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
	c.decode(&keepers, "t", "mesh", "keeper", "list")
	return keepers[0].Votes && len(slices.Compact(keepers)) == 1
}

// damageEachFile kills a party's node, and calls use with each damaged version of its home. It then restores the home.
func (c *cluster) damageEachFile(name string, use func() error) {
	c.stopNode(name, syscall.SIGKILL)
	home := filepath.Join(c.dir, name)
	intact := home + ".intact"
	c.check(os.Rename(home, intact))
	worked, refused := 0, 0
	c.check(filepath.WalkDir(intact, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err != nil || info.Size() == 0 {
			return err
		}
		file := home + strings.TrimPrefix(path, intact)
		for _, size := range []int64{0, info.Size() / 2} {
			c.check(exec.Command("cp", "-a", intact, home).Run())
			c.check(os.Truncate(file, size))
			if err := use(); err == nil {
				worked++
			} else {
				refused++
				if !explains(err.Error(), file) {
					c.Errorf("%s cut to %d bytes: %v", file, size, err)
				}
			}
			c.check(os.RemoveAll(home))
		}
		return nil
	}))
	c.Logf("%s: %d damaged homes worked, %d were refused", name, worked, refused)
	if worked == 0 || refused == 0 {
		c.Errorf("%s: want both caches and keys among the files", name)
	}
	c.check(os.Rename(intact, home))
	if c.party(name).args != nil {
		c.startNode(name)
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
	log, err := os.CreateTemp(c.dir, name)
	c.check(err)
	defer log.Close()
	ctx, kill := context.WithCancel(c.Context())
	defer kill()
	node := c.command(ctx, name, append([]string{"node", "run"}, c.party(name).args...)...)
	node.Stderr = log
	c.check(node.Start())
	running, exited := context.WithCancel(context.Background())
	go func() { node.Wait(); exited() }()
	output := func() string {
		b, _ := os.ReadFile(log.Name())
		return string(b)
	}
	c.until(name+" to start or exit", func() bool { return running.Err() != nil || strings.Contains(output(), "started") })
	if running.Err() == nil {
		err = use()
	}
	if running.Err() != nil {
		return fmt.Errorf("the node exited: %s", output())
	}
	node.Process.Signal(syscall.SIGTERM)
	<-running.Done()
	return err
}
