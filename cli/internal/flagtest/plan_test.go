//go:build slow

package flagtest

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// planFile explains its own syntax.
const planFile = "testdata/modes.txt"

type helpFlag struct {
	name       string
	takesValue bool
}

var flagInHelp = regexp.MustCompile(`(?m)^  (?:-[-a-z]+, )?--([-a-z]+)( \S)?`)

// parseHelp returns the flags of each command that has no subcommands, given the output of `packaging markdown`.
func parseHelp(reference string) map[string][]helpFlag {
	commands := map[string][]helpFlag{}
	for _, section := range strings.Split(reference, "\n## meshctl ")[1:] {
		name, text, _ := strings.Cut(section, "\n")
		if strings.Contains(text, "\nCommands:\n") {
			continue
		}
		commands[name] = nil
		for _, match := range flagInHelp.FindAllStringSubmatch(text, -1) {
			commands[name] = append(commands[name], helpFlag{match[1], match[2] != ""})
		}
	}
	return commands
}

type plan struct {
	modes   []mode
	skipped []string // commands
}

// A mode is a command line that succeeds, with a variant for each flag of its command.
type mode struct {
	line           int
	party, command string
	args           []string
	variants       []variant

	stdin        string // text
	inPlace      bool   // the command needs the party's own home instead of a copy
	showsJob     bool   // stdout names a job, whose signed terms and body are observed
	measures     bool   // every number on stdout is noise
	isRaw        bool   // stdout is never JSON
	samples      map[string]sample
	only, except []string
	excuseOfFlag map[string]string
}

type sample struct {
	value   string
	failure *regexp.Regexp // matches an error that the flag should cause; nil if there is none
}

// A variant is a mode's command line with one more flag. If the line has a boolean flag, the variant lacks it instead.
type variant struct {
	flag string
	sample
	args   []string
	excuse string // redundant, unobserved or ""
}

func readPlan(t *testing.T, help map[string][]helpFlag, variables map[string]string) (p plan) {
	text, err := os.ReadFile(planFile)
	if err != nil {
		t.Fatal(err)
	}
	defaults := map[string]sample{}
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(os.Expand(line, func(name string) string { return variables[name] }))
		switch {
		case len(words) == 0:
		case line[0] == '-':
			readSamples(defaults, words)
		case words[0] == "skip":
			p.skipped = append(p.skipped, strings.Join(words[1:], " "))
		case line[0] != ' ':
			p.modes = append(p.modes, mode{
				line: i + 1, party: strings.TrimSuffix(words[0], ":"), command: commandOf(help, words[1:]),
				args: words[1:], samples: maps.Clone(defaults), excuseOfFlag: map[string]string{},
			})
		case !p.modes[len(p.modes)-1].amend(words):
			t.Fatalf("%s:%d: unknown directive %q", planFile, i+1, words[0])
		}
	}
	for i := range p.modes {
		p.modes[i].addVariants(t, help[p.modes[i].command])
	}
	return p
}

func commandOf(help map[string][]helpFlag, args []string) string {
	for n := range len(args) {
		command := strings.Join(args[:n+1], " ")
		if _, ok := help[command]; ok {
			return command
		}
	}
	return ""
}

// readSamples reads words of the form --FLAG=VALUE. A word that starts with ! is the failure of the flag before it.
func readSamples(into map[string]sample, words []string) {
	var name, value string
	for _, word := range words {
		if pattern, ok := strings.CutPrefix(word, "!"); ok {
			into[name] = sample{value, regexp.MustCompile(pattern)}
			continue
		}
		name, value, _ = strings.Cut(strings.TrimPrefix(word, "--"), "=")
		into[name] = sample{value: value}
	}
}

// amend applies a directive, and reports whether it is known.
func (m *mode) amend(words []string) bool {
	switch words[0] {
	case redundant, unobserved:
		for _, flag := range words[1:] {
			m.excuseOfFlag[flag] = words[0]
		}
	case "only":
		m.only = append([]string{""}, words[1:]...)
	case "except":
		m.except = words[1:]
	case "stdin":
		m.stdin, _ = strconv.Unquote(`"` + words[1] + `"`)
	case "in-place":
		m.inPlace = true
	case "job":
		m.showsJob = true
	case "measures":
		m.measures = true
	case "raw":
		m.isRaw = true
	default:
		readSamples(m.samples, words)
		return strings.HasPrefix(words[0], "--")
	}
	return true
}

func (m *mode) addVariants(t *testing.T, flags []helpFlag) {
	if m.command == "" {
		t.Fatalf("%s:%d: meshctl has no such command", planFile, m.line)
	}
	for _, f := range flags {
		if m.only != nil && !slices.Contains(m.only, f.name) || slices.Contains(m.except, f.name) {
			continue
		}
		v := variant{flag: f.name, sample: m.samples[f.name], args: slices.Clone(m.args), excuse: m.excuseOfFlag[f.name]}
		at := slices.Index(v.args, "--"+f.name)
		switch {
		case f.takesValue && v.value == "":
			t.Errorf("%s:%d: --%s needs a sample value", planFile, m.line, f.name)
			continue
		case f.takesValue:
			v.args = append(v.args, "--"+f.name+"="+v.value)
		case at >= 0:
			v.args = slices.Delete(v.args, at, at+1)
		default:
			v.args = append(v.args, "--"+f.name)
		}
		if !f.takesValue {
			v.value = ""
		}
		m.variants = append(m.variants, v)
	}
}
