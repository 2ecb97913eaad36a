package policy

import (
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
)

func TestWorkloadsAreParsedStrictly(t *testing.T) {
	m := workload.Module{Hash: record.ModuleHash{0xab}, Publisher: record.NodeID{2}}
	p, err := Parse([]byte("workloads:\n  allow: {publishers: [" + m.Publisher.String() + "]}\n" +
		"  deny: {kinds: [pool], modules: [\"sha256:" + strings.ToUpper(m.Hash.String()) + "\"]}\n"))
	other := workload.Module{Publisher: m.Publisher}
	if r := p.Workloads; err != nil || r.Admit(other, workload.Batch) != nil || r.Admit(m, workload.Batch) == nil ||
		r.Admit(other, workload.Pool) == nil {
		t.Errorf("rules %+v: %v", r, err)
	}
	const deny = "workloads: {deny: {kinds: [pool]}}"
	for file, want := range map[string]string{
		"workloads: {allow: {modules: [abc]}}":                               "line 1: \"abc\" is not a module hash",
		"workloads: {allow: {modules: [~]}}":                                 "an item is empty",
		"workloads: {allow: {publishers: [abc]}}":                            "not a valid node id",
		"workloads: {allow: {kinds: [mining]}}":                              "want batch, service, pool or",
		"workloads: {allow: {module: []}}":                                   "unknown key module",
		"devices: {cpu: {" + deny + "}}":                                     "applies to the whole node",
		"workloads: {deny: {kinds: pool}}":                                   "line 1: expected a list",
		"workloads: {deny: [pool]}":                                          "line 1: expected keys and values",
		"```yaml\n" + deny:                                                   "Markdown fence on line 1",
		"floor:\u00a01\n" + deny:                                             "non-breaking space on line 1",
		"workloads:\n\tdeny: {}":                                             "indent line 2 with spaces",
		deny + "\nreservations: {price: 1}":                                  "cannot be combined",
		"workloads: {deny: {kinds: [" + strings.Repeat("pool,", 257) + "]}}": "the limit is 256",
	} {
		if _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, want %q", file, err, want)
		}
	}
}

// A node must start with a stored policy that earlier releases accepted.
func TestEmptyListsRestrictNothing(t *testing.T) {
	p, err := Parse([]byte("tenants: [~]\nworkloads: {allow: {modules: [], publishers: [], kinds: []}}"))
	allow := p.Workloads.Allow
	if err != nil || len(p.Tenants)+len(allow.Modules)+len(allow.Publishers)+len(allow.Kinds) > 0 {
		t.Errorf("%+v, %v", p, err)
	}
}
