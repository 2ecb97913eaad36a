package address

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"idlemesh/ledger/record"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"192.0.2.7": "192.0.2.7:7117", " gpu.example.org\r\n": "gpu.example.org:7117", "gpu:443": "gpu:443",
		"2001:db8::7": "[2001:db8::7]:7117", "[2001:db8::7]": "[2001:db8::7]:7117",
		"[fe80::1%eth0]:9": "[fe80::1%eth0]:9",
		"":                 "", ":7117": "", "7117": "", "192.0.2.300": "", "gpu:0": "", "gpu:70000": "", "gpu:": "",
		"a b": "", "https://gpu": "",
	} {
		if got, err := Parse(in); got != want || (err == nil) != (want != "") {
			t.Errorf("Parse(%q) = %q, %v; want %q", in, got, err, want)
		}
	}
}

func TestScope(t *testing.T) {
	for addr, want := range map[string]Scope{"localhost:1": Machine, "[::1]:1": Machine, "192.168.1.2:1": Network,
		"100.100.1.1:1": Network, "[fd00::1]:1": Network, "192.0.2.7:1": Internet, "example.org:1": Internet} {
		if got := ScopeOf(addr); got != want {
			t.Errorf("ScopeOf(%s) = %d, want %d", addr, got, want)
		}
	}
}

func TestBook(t *testing.T) {
	m := record.Mesh{
		Gateways: []record.Member{{Key: record.PublicKey{1}}}, Keepers: []record.Member{{Key: record.PublicKey{2}}},
	}
	gateway, keeper, stranger := m.Gateways[0].Key.ID(), m.Keepers[0].Key.ID(), record.NodeID{3}
	type told = map[record.NodeID][]string
	b := Book(filepath.Join(t.TempDir(), "addresses.json"))
	err := errors.Join(
		os.WriteFile(string(b), []byte("{damaged"), 0o600),
		b.Joined(gateway, "joined"),
		b.Merge(m, stranger, told{keeper: {"hearsay"}}),
		b.Merge(m, gateway, told{gateway: {"old"}, keeper: {"keeper"}, stranger: {"stranger"}}),
		b.Merge(m, gateway, told{gateway: {"new", "not one", "new", "joined"}, keeper: {"stale"}}),
	)
	want := told{gateway: {"joined:7117", "new:7117"}, keeper: {"keeper:7117"}}
	if got := b.All(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("All = %v, %v; want %v", got, err, want)
	}
}
