//go:build slow

// Package flagtest shows that no command of meshctl accepts a flag and ignores it.
//
// The commands and their flags come from meshctl's help. The file testdata/modes.txt has command lines for each
// command, and the test runs every line without and with each flag. The flag must change what the command prints,
// writes, signs or hands over, or be refused by name. Stderr does not count, because a warning is no effect.
package flagtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/proctest"
)

func TestMain(m *testing.M) { proctest.Main(m, observedMeshctl) }

// These are the kinds of evidence besides the sources of facts.
const (
	failure    = "expected failure"
	refusal    = "refusal"
	redundant  = "redundant"
	unobserved = "unobserved"
)

// evidenceOrder lists the evidence that suffices for a flag, strongest first.
var evidenceOrder = []string{signedJob, stdout, files, handedOver, failure, refusal, unobserved}

// TestNoFlagIsIgnored logs the number of flags for each kind of evidence. The subtest of one command can run alone, but
// only a full run checks that every command and flag has been covered.
//
// Slow: It starts about 2,000 processes.
func TestNoFlagIsIgnored(t *testing.T) {
	w := newWorld(t)
	help := parseHelp(w.Run(nobody, "packaging", "markdown"))
	plan := readPlan(t, help, w.variables)
	found := &findings{
		evidence: map[string][]string{}, accepted: map[string]bool{}, refused: map[string]bool{},
		printsJSON: map[string]bool{},
	}
	ran := 0
	for _, m := range plan.modes {
		t.Run(m.command, func(t *testing.T) {
			ran++
			trial{w, t, m, found}.run()
		})
	}
	if ran == len(plan.modes) {
		found.checkCoverage(t, help, plan)
	}
}

// A trial tries the flags of one mode.
type trial struct {
	world *world
	t     *testing.T
	mode
	found *findings
}

// run judges every variant, and a control that has no further flag. If the control or an excused variant shows an
// effect, something else may have happened on the mesh meanwhile, so all of them run again.
func (tr trial) run() {
	defer tr.checkJSON()
	if len(tr.variants) == 0 {
		return
	}
	variants := append([]variant{{args: tr.args}}, tr.variants...)
	var outcomes []outcome
	for range 3 {
		outcomes = tr.compare(variants)
		if !slices.ContainsFunc(outcomes, outcome.hasUnexpectedEffect) {
			break
		}
	}
	for _, o := range outcomes {
		tr.judge(o)
	}
}

// An outcome is the result of a variant, and the facts in which it differs from the mode's plain line.
type outcome struct {
	variant
	proctest.Result
	changes []fact
}

func (o outcome) hasUnexpectedEffect() bool {
	return o.Code == 0 && len(o.changes) > 0 && (o.flag == "" || o.excuse != "")
}

// compare ignores the facts in which two plain runs differ. One of these precedes the variants and one follows, so a
// clock or a growing ledger cannot pass for an effect. A variant that has lost no fact runs again, since it may have
// added one, or made a random one constant.
func (tr trial) compare(variants []variant) (outcomes []outcome) {
	before := tr.plainRun()
	first := tr.runAll(variants, func(int) bool { return true })
	after := tr.plainRun()
	stable := intersect(before.facts, after.facts)
	second := tr.runAll(variants, func(i int) bool {
		return first[i].Code == 0 && len(subtract(stable, first[i].facts)) == 0
	})
	for i, v := range variants {
		changes := subtract(stable, first[i].facts)
		if len(changes) == 0 {
			changes = subtract(intersect(first[i].facts, second[i].facts), slices.Concat(before.facts, after.facts))
		}
		outcomes = append(outcomes, outcome{v, first[i].Result, changes})
	}
	return outcomes
}

func (tr trial) plainRun() observation {
	o := tr.world.observe(tr.mode, tr.args)
	if o.Code != 0 {
		tr.t.Fatalf("line %d fails without further flags: %v", tr.line, o.Err)
	}
	for _, arg := range tr.args {
		name, value, _ := strings.Cut(arg, "=")
		tr.found.accepted[tr.command+" "+name+" "+value] = true
	}
	return o
}

func (tr trial) runAll(variants []variant, isWanted func(i int) bool) []observation {
	results := make([]observation, len(variants))
	var g errgroup.Group
	g.SetLimit(4)
	for i, v := range variants {
		if isWanted(i) {
			g.Go(func() error {
				results[i] = tr.world.observe(tr.mode, v.args)
				return nil
			})
		}
	}
	_ = g.Wait() // The results hold the errors.
	return results
}

// judge records the evidence for a variant, or reports that it has none.
func (tr trial) judge(o outcome) {
	pair := tr.command + " --" + o.flag
	use := pair + " " + o.value
	complain := func(format string, args ...any) {
		tr.t.Errorf("line %d: %s: %s", tr.line, cmp.Or(o.flag, "control"), fmt.Sprintf(format, args...))
	}
	switch {
	case o.Code != 0 && o.failure != nil && o.failure.MatchString(o.Stderr):
		tr.found.accepted[use] = true
		tr.found.add(pair, failure)
	case o.Code == 2 && o.excuse == "" && namesFlag(o.Stderr, o.flag):
		tr.found.add(pair, refusal)
		tr.found.refused[use] = true
	case o.Code != 0:
		complain("neither succeeds nor refuses the flag: %v", o.Err)
	case o.hasUnexpectedEffect():
		complain("should have no effect, but changes %v", o.changes[:min(len(o.changes), 4)])
	case len(o.changes) > 0:
		tr.found.accepted[use] = true
		for _, f := range o.changes {
			tr.found.add(pair, f.source)
		}
	case o.excuse != "":
		tr.found.accepted[use] = true
		tr.found.add(pair, o.excuse)
		if o.excuse == unobserved && o.value != "" {
			tr.checkIsRead(o.flag)
		}
	case o.flag != "":
		complain("accepted and ignored: %q", o.args)
	}
}

func namesFlag(message, flag string) bool {
	cause, _, _ := strings.Cut(message, "try:")
	return regexp.MustCompile(`(?m)^meshctl: .*--` + flag + `($|[^a-z-])`).MatchString(cause)
}

// checkIsRead shows that the command at least reads a flag whose effect cannot be seen.
func (tr trial) checkIsRead(flag string) {
	o := tr.world.observe(tr.mode, append(slices.Clone(tr.args), "--"+flag+"=0"))
	if o.Code != 2 || !namesFlag(o.Stderr, flag) {
		tr.t.Errorf("line %d: --%s=0 is not refused: %v", tr.line, flag, o.Err)
	}
}

// checkJSON shows that -o json puts only JSON on stdout, or is refused.
func (tr trial) checkJSON() {
	if tr.t.Failed() {
		return
	}
	o := tr.world.observe(tr.mode, append(slices.Clone(tr.args), "-o=json"))
	var err error
	for values := json.NewDecoder(strings.NewReader(o.Stdout)); err == nil; {
		err = values.Decode(new(any))
	}
	switch {
	case o.Code == 2 && strings.Contains(o.Stderr, "-o json"):
	case o.Code != 0:
		tr.t.Errorf("line %d: %v", tr.line, o.Err)
	case (err == io.EOF) == tr.isRaw:
		tr.t.Errorf("line %d: the mode is raw: %t, and -o json prints %.200q", tr.line, tr.isRaw, o.Stdout)
	case o.Stdout != "" && !tr.isRaw:
		tr.found.printsJSON[tr.command] = true
	}
}

// findings collects the results of all trials. A pair is a command with a flag, and a use is a pair with a value.
type findings struct {
	evidence          map[string][]string // by pair
	accepted, refused map[string]bool     // by use
	printsJSON        map[string]bool     // by command
}

func (f *findings) add(pair, evidence string) { f.evidence[pair] = append(f.evidence[pair], evidence) }

func (f *findings) checkCoverage(t *testing.T, help map[string][]helpFlag, p plan) {
	for use := range f.refused {
		if !f.accepted[use] {
			t.Errorf("every mode refuses %q, so its value may just be invalid", use)
		}
	}
	pairs := map[string][]string{}
	for command, flags := range help {
		hasMode := slices.ContainsFunc(p.modes, func(m mode) bool { return m.command == command })
		if hasMode == slices.Contains(p.skipped, command) {
			t.Errorf("%s needs either a mode or a skip in %s", command, planFile)
		}
		for _, flag := range flags {
			pair := command + " --" + flag.name
			if !hasMode {
				f.add(pair, unobserved)
			}
			best := slices.IndexFunc(evidenceOrder, func(e string) bool { return slices.Contains(f.evidence[pair], e) })
			if best < 0 {
				t.Errorf("no mode shows an effect of %s", pair)
				continue
			}
			pairs[evidenceOrder[best]] = append(pairs[evidenceOrder[best]], pair)
		}
	}
	for _, evidence := range slices.Sorted(maps.Keys(pairs)) {
		t.Logf("%s: %d flags", evidence, len(pairs[evidence]))
	}
	for _, weak := range []string{failure, refusal, unobserved} {
		t.Logf("%s: %s", weak, strings.Join(slices.Sorted(slices.Values(pairs[weak])), ", "))
	}
	t.Logf("%d commands, %d modes; %d commands have printed JSON", len(help), len(p.modes), len(f.printsJSON))
}
