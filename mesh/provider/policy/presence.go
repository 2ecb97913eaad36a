package policy

import (
	"fmt"
	"strings"
)

// Signals is a set of signs that the owner is using the machine.
type Signals uint8

// These are the signals that the policy key reclaim-on can name.
const (
	Input      Signals = 1 << iota // Input is recent keyboard or mouse activity.
	Fullscreen                     // Fullscreen is an application that fills the screen.
	Battery                        // Battery means that the machine is not on mains power.
)

var signals = [...]struct {
	signal       Signals
	name, reason string
}{
	{Battery, "battery", "its machine is on battery power"},
	{Fullscreen, "fullscreen", "its owner runs a full-screen application"},
	{Input, "input", "its owner is using the keyboard or mouse"},
}

// Each returns the members of s.
func (s Signals) Each() (members []Signals) {
	for _, x := range signals {
		if s&x.signal != 0 {
			members = append(members, x.signal)
		}
	}
	return members
}

// String returns the names that the members of s have in policy.yaml.
func (s Signals) String() string {
	var names []string
	for _, x := range signals {
		if s&x.signal != 0 {
			names = append(names, x.name)
		}
	}
	return strings.Join(names, ", ")
}

// reason describes the first member of s as a value for DeviceState.Why.
func (s Signals) reason() string {
	for _, x := range signals {
		if s&x.signal != 0 {
			return x.reason
		}
	}
	return ""
}

func parseSignal(name string) (Signals, error) {
	for _, x := range signals {
		if x.name == name {
			return x.signal, nil
		}
	}
	return 0, fmt.Errorf("unknown signal %q: use input, fullscreen or battery", name)
}

// union returns the set of the listed signals.
func union(list []yamlValue[Signals]) (all Signals) {
	for _, s := range list {
		all |= s.v
	}
	return all
}
