package cmd

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"testing"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

func TestResolveRoles(t *testing.T) {
	both, none := record.PublicKey{1}, record.PublicKey{2}
	m := record.Mesh{Name: "m", Gateways: []record.Member{{Key: both}}, Keepers: []record.Member{{Key: both}}}
	for name, tc := range map[string]struct {
		key  record.PublicKey
		ask  node.Config
		want string
		code int
	}{
		"listed in the mesh file, no role flag": {both, node.Config{}, "gkp", 0},
		"not listed, no role flag":              {none, node.Config{}, "p", 0},
		"listed, one role flag":                 {both, node.Config{Keeper: true}, "k", 0},
		"unlisted gateway":                      {none, node.Config{Gateway: true, Provider: true}, "", 4},
		"unlisted keeper":                       {none, node.Config{Keeper: true}, "", 4},
		"unlisted witness":                      {none, node.Config{Witness: true}, "", 4},
	} {
		t.Run(name, func(t *testing.T) {
			c := tc.ask
			err := resolveRoles(&c, tc.key.ID(), m)
			got := ""
			for role, has := range map[string]bool{"g": c.Gateway, "k": c.Keeper, "p": c.Provider} {
				if has && err == nil {
					got += role
				}
			}
			if got = string(sortedBytes(got)); got != tc.want || term.Status(err) != tc.code {
				t.Errorf("roles %q, %v; want %q, status %d", got, err, tc.want, tc.code)
			}
		})
	}
}

func sortedBytes(s string) string { return strings.Join(sorted(strings.Split(s, "")), "") }

func TestListen(t *testing.T) {
	gate, other := record.PublicKey{1}, record.PublicKey{2}
	for addr, want := range map[string]string{
		"127.0.0.1:7117":        "127.0.0.1:7117",
		"[::1]:7117":            "[::1]:7117",
		"192.0.2.7:7117":        ":7117",
		"mesh.example.org:7117": ":7117",
		"":                      ":0",
		"nonsense":              ":0",
	} {
		m := record.Mesh{Gateways: []record.Member{{Key: gate, Addr: addr}}}
		if got := localnode.Listen(t.TempDir(), gate.ID(), m); got != want {
			t.Errorf("gateway at %q listens on %q, want %q", addr, got, want)
		}
		if got := localnode.Listen(t.TempDir(), other.ID(), m); got != ":0" {
			t.Errorf("a provider listens on %q", got)
		}
	}
	for a, want := range map[*net.UDPAddr]string{
		{IP: net.IPv4(127, 0, 0, 1), Port: 5}: "127.0.0.1:5",
		{IP: net.IPv6unspecified, Port: 5}:    "localhost:5",
	} {
		if got := localnode.Loopback(a); got != want {
			t.Errorf("loopback(%v) = %s, want %s", a, got, want)
		}
	}
}

func TestParseJoin(t *testing.T) {
	id := record.Ref{7}
	for s, good := range map[string]bool{
		"192.0.2.7:7117#" + id.String():  true,
		"[2001:db8::1]:1#" + id.String(): true,
		"192.0.2.7#" + id.String():       true,
		"192.0.2.7:7117":                 false,
		"192.0.2.7:7117#" + "abc":        false,
		"#" + id.String():                false,
		"":                               false,
	} {
		addr, got, err := localnode.ParseJoin(s)
		if good != (err == nil) || good && (got != id ||
			addr+"#"+id.String() != strings.Replace(s, ".7#", ".7:7117#", 1)) || !good && term.Status(err) != 2 {
			t.Errorf("parseJoin(%q) = %q, %v, %v", s, addr, got, err)
		}
	}
}

func TestEventLog(t *testing.T) {
	var b bytes.Buffer
	l := slog.New(term.NewEventLog(&b)).With("job", "j-1")
	l.Debug("lease begun", "rate", record.Credit)
	l.Warn("strange\x1b[2J", "said", "a\nb")
	lines := strings.Split(strings.TrimSpace(b.String()), "\n")
	if len(lines) != 2 || !strings.HasSuffix(lines[0], "lease begun  job j-1  rate 1.000000") ||
		!strings.Contains(lines[1], "warn: strange [2J  job j-1  said a; b") || strings.Contains(b.String(), "\x1b") {
		t.Errorf("log is %q", lines)
	}
}

func TestPrefixWriter(t *testing.T) {
	var b bytes.Buffer
	p := &prefixWriter{name: "n", to: &sharedWriter{w: &b}}
	for _, s := range []string{"one\ntw", "o\n", "thr"} {
		if _, err := p.Write([]byte(s)); err != nil {
			t.Fatal(err)
		}
	}
	if b.String() != "n | one\nn | two\n" || p.lastLine() != "thr" {
		t.Errorf("wrote %q, last %q", b.String(), p.lastLine())
	}
	for range 100 {
		if _, err := p.Write(bytes.Repeat([]byte("x"), maxLine)); err != nil {
			t.Fatal(err)
		}
	}
	if len(p.partial) > 2*maxLine {
		t.Errorf("%d bytes of an unterminated line are buffered", len(p.partial))
	}
}

func TestStatusNamesAnAutomaticDeviceByItsModel(t *testing.T) {
	v := nodeView{Node: &wire.StatusReply{Offer: &wire.Offer{Device: record.Device{Model: "Xeon"}}}}
	for names, want := range map[string]string{"auto": "Xeon", "": "Xeon", "cuda:0,cuda:1": "cuda:0,cuda:1"} {
		if got := v.devicesOf(wire.RunningTask{Devices: strings.Split(names, ",")}); got != want {
			t.Errorf("devices %q are shown as %q, want %q", names, got, want)
		}
	}
}
