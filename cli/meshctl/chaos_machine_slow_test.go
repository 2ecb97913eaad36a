//go:build slow && linux

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"idlemesh/mesh/wire"
)

// machineFaults lists the faults that leave a node running, and how long each lasts. A suspend outlasts the node's
// connections, and a severed link outlasts the providers' adverts.
var machineFaults = map[string]time.Duration{
	"full": 12 * time.Second, "clock-ahead": 12 * time.Second, "clock-back": 12 * time.Second,
	"sever": 35 * time.Second, "suspend": 40 * time.Second,
}

// diskSize is the size of a party's file system, which takes memory only for its files.
const diskSize = "size=4g"

// mountHome gives a party a file system of its own.
func (c *cluster) mountHome(name string) {
	home := filepath.Join(c.dir, name)
	c.check(os.Mkdir(home, 0o700))
	c.check(syscall.Mount("tmpfs", home, "tmpfs", 0, diskSize+",mode=700"))
	c.Cleanup(func() { syscall.Unmount(home, syscall.MNT_DETACH) })
}

// clockFile returns the file with the offset of a party's clock, which a build with the tag faults reads.
func (c *cluster) clockFile(name string) string { return filepath.Join(c.dir, name+".clock") }

// breakMachine applies one of the machineFaults to a node. The function that repairs it requires the node to have named
// the fault in its log.
func (c *chaos) breakMachine(victim, role, kind string) (heal func()) {
	var problem wire.ProblemKind
	p := c.party(victim)
	switch kind {
	case "full":
		problem, heal = wire.ProblemDiskFull, c.fillDisk(filepath.Join(c.dir, victim))
	case "clock-ahead", "clock-back":
		offset := map[string]string{"clock-ahead": "240h", "clock-back": "-3h"}[kind]
		c.check(os.WriteFile(c.clockFile(victim), []byte(offset), 0o600))
		problem, heal = wire.ProblemClock, func() { c.check(os.Remove(c.clockFile(victim))) }
	case "suspend":
		c.check(p.node.Process.Signal(syscall.SIGSTOP))
		return func() { c.check(p.node.Process.Signal(syscall.SIGCONT)) }
	case "sever":
		heal = c.sever(victim, role)
		if role != "provider" {
			return heal
		}
		problem = wire.ProblemUnreachable
	}
	reports := func() int {
		log, _ := os.ReadFile(filepath.Join(c.dir, victim+".log"))
		return bytes.Count(log, []byte("kind "+problem))
	}
	before, repair := reports(), heal
	return func() {
		c.until(fmt.Sprint(victim, " to report ", problem), func() bool { return reports() > before })
		repair()
		c.until(victim+" to recover", func() bool {
			out, err := c.try(victim, "node", "status", "-o", "json")
			return err == nil && !strings.Contains(out, string(`"`+problem+`"`))
		})
	}
}

// fillDisk shrinks a file system to the size of its files.
func (c *chaos) fillDisk(dir string) (heal func()) {
	c.until("the disk to be full", func() bool { // The call fails if the files have grown in the meantime.
		var s syscall.Statfs_t
		c.check(syscall.Statfs(dir, &s))
		return syscall.Mount("", dir, "", syscall.MS_REMOUNT, fmt.Sprint("nr_blocks=", s.Blocks-s.Bfree)) == nil
	})
	return func() { c.check(syscall.Mount("", dir, "", syscall.MS_REMOUNT, diskSize)) }
}

// sever cuts a member off from the next one, or every provider from the first gateway. All other links keep working.
func (c *chaos) sever(victim, role string) (heal func()) {
	members := []string{"a", "b", "c"}
	from, to := []string{victim}, (slices.Index(members, victim)+1)%len(members)
	if role == "provider" {
		from = nil
		for name, p := range c.parties {
			if slices.Contains(p.args, "--provider") {
				from = append(from, name)
			}
		}
	}
	for _, name := range from {
		c.nft(fmt.Sprintf("add rule inet chaos out meta skgid %d th dport %d ct mark set %[1]d; "+
			"add rule inet chaos in ct mark %[1]d drop", c.party(name).group, c.port+to))
	}
	return func() { c.nft("flush table inet chaos") }
}
