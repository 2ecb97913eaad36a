package billingtest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// reportFrom is the number of schedules from which a run prints its coverage.
const reportFrom = 100

// A coverage counts what has happened in some schedules, by topic and name. It shows what a passing run has tested.
type coverage map[string]map[string]int

func (c coverage) count(topic string, name any) {
	if c[topic] == nil {
		c[topic] = map[string]int{}
	}
	c[topic][fmt.Sprint(name)]++
}

func (c coverage) add(w *world) {
	c.count("jobs", w.kind)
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
		case w.isHonest(l.provider) && w.forfeits(l):
			c.count("verdicts on honest providers that left without delivering", l.check.Result)
		case w.isHonest(l.provider):
			c.count("verdicts on honest providers", l.check.Result)
		default:
			c.count("verdicts on cheats", l.check.Result)
		}
	}
	for _, j := range w.tenant.jobs {
		if w.verify && j.isRead {
			c.count("results that --verify accepted", w.kind)
		}
	}
}

func (c coverage) String() string {
	var text strings.Builder
	for _, topic := range slices.Sorted(maps.Keys(c)) {
		var counts []string
		for _, name := range slices.Sorted(maps.Keys(c[topic])) {
			counts = append(counts, fmt.Sprintf("%s %d", name, c[topic][name]))
		}
		fmt.Fprintf(&text, "%s: %s\n", topic, strings.Join(counts, ", "))
	}
	return text.String()
}
