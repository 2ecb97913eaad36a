package billingtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A coverage counts what has happened in some schedules, by topic and name. It shows what a passing run has tested.
type coverage map[string]int

func (c coverage) count(topic string, name any) { c[fmt.Sprintf("%s: %v", topic, name)]++ }

func (c coverage) add(w *world) {
	c.count("schedules", map[bool]string{false: "passed", true: "failed"}[w.t.Failed()])
	c.count("jobs", w.kind)
	for what, is := range map[string]bool{
		"default asks": w.asks == defaultAsks, "dearer checkers": w.asks == dearerAsks, "a small provider": w.otherIsSmall,
		"one owner": w.oneOwner, "a gateway that sells": w.gatewaySells, "a small gateway": w.gateway == small,
		"callers that exit": w.callersExit, "a service on the gateway": w.gatewayHosts, "a preemption": w.hasPreempted.Load(),
	} {
		if is {
			c.count("meshes with", what)
		}
	}
	for _, why := range w.excused {
		c.count("excused", why)
	}
	for _, f := range w.fired {
		if f.fault == "" {
			c.count("actions", f.action)
			continue
		}
		c.count("faults", f.fault)
		c.count("faults at", f.verb)
	}
	for _, l := range w.book.leases[w.book.probations:] {
		switch {
		case l.check.Result == 0:
		case w.isHonest(l.provider):
			c.count("verdicts on honest providers", l.check.Result)
		default:
			c.count("verdicts on cheats", l.check.Result)
		}
	}
	for _, j := range w.tenant.jobs {
		if w.kind == durable {
			c.count("durable services whose calls were all answered", j.calls.answered == steps)
		}
		if w.verify && j.isRead {
			c.count("results that --verify accepted", w.kind)
		}
	}
}

// String returns lines that the campaign adds up over its processes.
func (c coverage) String() string {
	var text strings.Builder
	for _, what := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(&text, "count\t%d\t%s\n", c[what], what)
	}
	return text.String()
}
