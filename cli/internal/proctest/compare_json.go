package proctest

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"idlemesh/gpu/model/onnx/message"
)

// comparedCommands are the command lines of CompareJSON, most of which fail. A word in capitals stands for one of the
// tenant's own jobs.
var comparedCommands = []string{
	"submit probe.wasm -- say=hello",
	"submit probe.wasm -- exit=7",
	"submit probe.wasm --dry-run",
	"submit probe.wasm --dry-run --gpu none",
	"submit probe.wasm --dry-run --min-vram 100TiB",
	"submit probe.wasm --dry-run --max-price 0.000001",
	"submit probe.wasm --dry-run --max-total 100000",
	"submit probe.wasm --dry-run --pool 9",
	"submit probe.wasm --gpu none",
	"submit probe.wasm --max-total 100000",
	"submit missing.wasm",
	"job get DONE", "job get FAILED", "job get j-aaaaaaaa",
	"job wait DONE", "job wait FAILED",
	"job result FAILED", "job result FAILED --latest",
	"job explain DONE", "job replay DONE", "job cancel DONE", "job list",
	"call DONE --data hello",
	"account show", "account withdraw 100000 --external none",
	"ledger trace DONE", "ledger trace 0", "ledger prove 100000", "ledger verify probe.wasm", "ledger report",
	"market reserve --from 2h --gpu none --max-total 1",
}

// CompareJSON checks that the JSON output stays compatible with an earlier release. It runs the same commands as two
// tenants of one mesh, one with each release. The current release must give the same exit codes, and every field that
// the earlier one gives in its output and its messages.
func (m *Mesh) CompareJSON(released, current string) {
	m.Helper()
	m.WriteFile("probe.wasm", Probe(m))
	before, after := m.newJSONTenant(released), m.newJSONTenant(current)
	failures := 0
	for _, line := range comparedCommands {
		want, got := before.run(line), after.run(line)
		if want.Code != 0 {
			failures++
		}
		if lost := lostFields(fieldsOf(want), fieldsOf(got)); got.Code != want.Code || len(lost) > 0 {
			m.Errorf("%s: got exit code %d, want %d; lost the fields %q\n%s%s\nThe release prints:\n%s%s",
				line, got.Code, want.Code, lost, got.Stdout, got.Stderr, want.Stdout, want.Stderr)
		}
	}
	if failures == 0 {
		m.Error("no command of the release has failed")
	}
}

// A jsonTenant runs command lines with JSON as their output.
type jsonTenant struct {
	mesh *Mesh
	name string
	jobs *strings.Replacer
}

func (m *Mesh) newJSONTenant(name string) jsonTenant {
	m.Helper()
	submit := func(action string) string {
		return m.Run(name, "submit", "probe.wasm", "--detach", "-o", "name", "--", action)
	}
	done, failed := submit("say=hello"), submit("exit=7")
	m.Run(name, "job", "wait", done)
	_, _ = m.Try(name, "job", "wait", failed)
	return jsonTenant{m, name, strings.NewReplacer("DONE", done, "FAILED", failed)}
}

func (t jsonTenant) run(line string) Result {
	cmd := t.mesh.Command(t.name, append([]string{"-o", "json"}, strings.Fields(t.jobs.Replace(line))...)...)
	cmd.Env = append(cmd.Env, message.Variable+"=json")
	return t.mesh.Exec(cmd)
}

// fields maps the path of each value in some JSON to its type. The elements of a list share the path "list[]".
type fields map[string]string

const emptyList = "empty list"

// fieldsOf returns the fields of a command's standard output, and those of its error under the path "error".
func fieldsOf(r Result) fields {
	all := fields{}
	for decoder := json.NewDecoder(strings.NewReader(r.Stdout)); ; {
		var v any
		if decoder.Decode(&v) != nil {
			break
		}
		all.add("", v)
	}
	for line := range strings.Lines(r.Stderr) {
		var record map[string]any
		if json.Unmarshal([]byte(strings.TrimPrefix(line, "\x1e")), &record) == nil && record["is_error"] == true {
			all.add("error", record)
		}
	}
	return all
}

var idKey = regexp.MustCompile(`^[a-z2-7]{52}$`)

// add records the type of the JSON value v at a path, and of every value nested in it.
func (f fields) add(path string, v any) {
	switch v := v.(type) {
	case nil:
		return
	case map[string]any:
		for key, x := range v {
			if key != "check" { // Whether a task is drawn for a check is a matter of chance.
				f.add(path+"."+idKey.ReplaceAllString(key, "ID"), x)
			}
		}
	case []any:
		if len(v) == 0 && f[path+"[]"] == "" {
			f[path+"[]"] = emptyList
		}
		for _, x := range v {
			f.add(path+"[]", x)
		}
	}
	f[path] = fmt.Sprintf("%T", v)
}

// lostFields returns the paths that have gone or have changed their type. An empty list says nothing of its elements.
func lostFields(before, after fields) (lost []string) {
	for _, path := range slices.Sorted(maps.Keys(before)) {
		isKept := before[path] == after[path] || before[path] == emptyList
		for i := range path {
			isKept = isKept || after[path[:i+1]] == emptyList
		}
		if !isKept {
			lost = append(lost, path)
		}
	}
	return lost
}
