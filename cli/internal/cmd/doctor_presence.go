package cmd

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"runtime"
	"strings"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/presence"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/provider/policy"
)

// presence checks that the signals under reclaim-on in the home's policy can be read.
func (h *health) presence() finding {
	var p policy.Policy
	path := localnode.PolicyFile(h.home)
	text, err := term.ReadFileLimit(path, localnode.MaxSmall)
	if err == nil {
		p, err = policy.Parse(text)
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return warn("correct "+path, "unknown: %v", err)
	case p.Presence.On == 0:
		return ok("not watched; reclaim-on in the policy can name input, fullscreen and battery")
	}
	monitor, readable := presence.New(slog.New(slog.DiscardHandler)), true
	var found []string
	for _, signal := range p.Presence.On.Each() {
		switch r := monitor.Read(signal); {
		case r.Err != nil:
			found, readable = append(found, fmt.Sprintf("%v cannot be read (%v)", signal, r.Err)), false
		case r.Present:
			found = append(found, fmt.Sprintf("%v: yes, from %s", signal, r.Source))
		default:
			found = append(found, fmt.Sprintf("%v: no, from %s", signal, r.Source))
		}
	}
	if !readable {
		return warn("run the node in your desktop session, or remove the signal from reclaim-on",
			"%s", strings.Join(found, "; "))
	}
	return ok("%s", strings.Join(found, "; "))
}

// confinementRemedy says what to do about missing sandbox layers on this system.
func confinementRemedy() string {
	switch runtime.GOOS {
	case "linux":
		return "upgrade the Linux kernel; until then the node advertises these layers as missing"
	case "windows":
		return "a worker can read your files and use the network; meshctl node install gives the node its own account"
	}
	return "only WebAssembly isolates modules on this system; run the node as a user of its own"
}
