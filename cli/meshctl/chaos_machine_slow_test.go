//go:build slow && linux

package main

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"idlemesh/cli/internal/proctest"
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

// machines gives each party a Unix group, a file system and a clock of its own, so that faults can hit it.
type machines struct {
	mesh   *proctest.Mesh
	mu     sync.Mutex
	groups map[string]uint32
}

// group returns a party's group. The first call mounts the party's home.
func (m *machines) group(name string) uint32 {
	const firstGroup = 40_000
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.groups[name] == 0 {
		m.groups[name] = uint32(firstGroup + len(m.groups))
		home := m.mesh.Path(name)
		m.mesh.Check(os.Mkdir(home, 0o700))
		m.mesh.Check(syscall.Mount("tmpfs", home, "tmpfs", 0, diskSize+",mode=700"))
		m.mesh.Cleanup(func() { syscall.Unmount(home, syscall.MNT_DETACH) })
	}
	return m.groups[name]
}

// prepare makes a command run on its party's machine.
func (m *machines) prepare(name string, cmd *exec.Cmd) {
	cmd.SysProcAttr.Credential = &syscall.Credential{Gid: m.group(name)}
	cmd.Env = append(cmd.Env, "IDLEMESH_CLOCK_OFFSET_FILE="+m.clockFile(name))
}

// clockFile returns the file with the offset of a party's clock, which a build with the tag faults reads.
func (m *machines) clockFile(name string) string { return m.mesh.Path(name + ".clock") }

// breakMachine applies one of the machineFaults to a node. The function that repairs it requires the node to have named
// the fault in its log, and then the recovery.
func (c *chaos) breakMachine(victim, role, kind string) (heal func()) {
	var problem wire.ProblemKind
	switch kind {
	case "full":
		problem, heal = wire.ProblemDiskFull, c.fillDisk(c.Path(victim))
	case "clock-ahead", "clock-back":
		offset := map[string]string{"clock-ahead": "240h", "clock-back": "-3h"}[kind]
		c.Check(os.WriteFile(c.clockFile(victim), []byte(offset), 0o600))
		problem, heal = wire.ProblemClock, func() { c.Check(os.Remove(c.clockFile(victim))) }
	case "suspend":
		c.Check(c.Node(victim).Signal(syscall.SIGSTOP))
		return func() { c.Check(c.Node(victim).Signal(syscall.SIGCONT)) }
	case "sever":
		heal = c.sever(victim, role)
		if role != "provider" {
			return heal
		}
		problem = wire.ProblemUnreachable
	}
	isReported := func() bool {
		log, kind := c.LogOf(victim), "  kind "+string(problem)
		return strings.LastIndex(log, "problem"+kind) > strings.LastIndex(log, "problem resolved"+kind)
	}
	repair := heal
	return func() {
		c.Until(fmt.Sprint(victim, " to report ", problem), isReported)
		repair()
		// The log must show the recovery too, because it merges two faults that are only a few seconds apart.
		c.Until(victim+" to recover", func() bool {
			out, err := c.Try(victim, "node", "status", "-o", "json")
			return err == nil && !strings.Contains(out, string(`"`+problem+`"`)) && !isReported()
		})
	}
}

// fillDisk shrinks a file system to the size of its files.
func (c *chaos) fillDisk(dir string) (heal func()) {
	c.Until("the disk to be full", func() bool { // The call fails if the files have grown in the meantime.
		var s syscall.Statfs_t
		c.Check(syscall.Statfs(dir, &s))
		return syscall.Mount("", dir, "", syscall.MS_REMOUNT, fmt.Sprint("nr_blocks=", s.Blocks-s.Bfree)) == nil
	})
	return func() { c.Check(syscall.Mount("", dir, "", syscall.MS_REMOUNT, diskSize)) }
}

// sever cuts a member off from the next one, or every provider from the first gateway. All other links keep working.
func (c *chaos) sever(victim, role string) (heal func()) {
	members := []string{"a", "b", "c"}
	from, to := []string{victim}, (slices.Index(members, victim)+1)%len(members)
	if role == "provider" {
		from = c.Running("--provider")
	}
	for _, name := range from {
		c.nft(fmt.Sprintf("add rule inet chaos out meta skgid %d th dport %d ct mark set %[1]d; "+
			"add rule inet chaos in ct mark %[1]d drop", c.group(name), netip.MustParseAddrPort(c.addrs[to]).Port()))
	}
	return func() { c.nft("flush table inet chaos") }
}
