package jobspec

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
)

// settingsOf builds settings from lines of the form "name value".
func settingsOf(dir string, lines ...string) []Setting {
	var out []Setting
	for _, l := range lines {
		name, text, _ := strings.Cut(l, " ")
		out = append(out, Setting{Option: name, Text: text, Where: "submit: --" + name, dir: dir})
	}
	return out
}

func TestRead(t *testing.T) {
	d, err := Read(settingsOf(t.TempDir(), "module m.wasm", "arg a,b", "arg -x", "env A=1,2", "env B==", "env A=3",
		"label run=7", "shards 8", "tier gold",
		"max-price 0.40", "max-total 1.24", "min-vram 16GiB", "gpu RTX 4090", "region eu", "near abc", "max-rtt 50ms",
		"min-reliability 0.9", "memory 512MiB", "fuel 1000000", "timeout 90s", "retries 0", "max-preemptions 7",
		"retention 72h", "input here=."))
	if err != nil {
		t.Fatal(err)
	}
	needs := record.Needs{Region: "eu", Model: "RTX 4090", VRAM: 16 << 30, MaxRTT: 50, Reliability: 900_000}
	limits := record.Limits{Memory: 512 << 20, Wall: 90_000, Fuel: 1_000_000}
	switch {
	case !slices.Equal(d.Args, []string{"a,b", "-x"}), !maps.Equal(d.Env, map[string]string{"A": "3", "B": "="}),
		!maps.Equal(d.Labels, map[string]string{"run": "7"}), d.Shards != 8, d.Tier != record.Gold,
		d.MaxPrice != 400_000,
		d.MaxTotal != 1_240_000, d.Needs != needs, d.Limits != limits, d.Retries != 0, d.Preemptions != 7,
		d.Retention != 72*time.Hour,
		d.Source.Text != "m.wasm", d.near != "abc", len(d.Inputs) != 1 || d.Inputs[0].Dir == nil ||
			d.Inputs[0].Name != "here":
		t.Errorf("read: %+v", d)
	}
	if d, err := Read(nil); err != nil || d.Retries != 3 || d.Preemptions != 2 {
		t.Errorf("defaults: %+v, %v", d, err)
	}
}

func TestOnlyLargeOutputsNeedANewProvider(t *testing.T) {
	for size, want := range map[uint64]record.Features{1 << 30: 0, 1<<30 + 1: record.FeatureLargeOutputs} {
		d, err := Read([]Setting{{Option: "max-output", Text: strconv.FormatUint(size, 10)}})
		if err != nil || d.Limits.Output != size || d.Needs.Features != want {
			t.Errorf("%d bytes: %+v, %v", size, d, err)
		}
	}
}

func TestReadRejectsInvalidValues(t *testing.T) {
	dir := t.TempDir()
	for _, line := range []string{
		"env A", "env =1", "env MESH_JOB=1", "env A=\x00", "label x", "shards 0", "shards -1", "shards 1.5",
		"shards 5000000000", "tier iron",
		"max-price 0", "max-price 0.0000001", "max-price -1", "max-price free", "max-total", "min-vram 16",
		"min-vram 0GiB", "min-vram 16XB",
		"min-vram 1e9", "min-vram 99999999999TiB", "min-vram ..GiB", "gpu", "max-rtt 50", "max-rtt 10us", "max-rtt -1s",
		"min-reliability 90",
		"min-reliability 0", "memory lots", "fuel 0", "fuel -1", "fuel 1e9", "timeout 0s", "retries many",
		"max-preemptions -1", "retention 1x", "retention 99999999d", "input x", "input x=", "input =y",
		"input x=missing", "input ../x=.", "input a/b=.", "input ..=.", "nothing 1",
	} {
		_, err := Read(settingsOf(dir, line))
		if line == "min-vram 16" { // A bare number is a valid size in bytes.
			if err != nil {
				t.Errorf("%q: %v", line, err)
			}
			continue
		}
		if err == nil || term.Status(err) != 2 {
			t.Errorf("%q: got %v, want a usage error", line, err)
		}
	}
	for _, lines := range [][]string{{"input x=.", "input x=."}, {"input x=-", "input y=-"}} {
		if _, err := Read(settingsOf(dir, lines...)); err == nil {
			t.Errorf("%q: got no error", lines)
		}
	}
}

func TestSizes(t *testing.T) {
	for in, want := range map[string]uint64{
		"1": 1, "4096B": 4096, "1k": 1024, "1.5GiB": 3 << 29, "1.5GB": 1_500_000_000, "2T": 2 << 40, "0.5M": 1 << 19,
	} {
		if got, err := ParseSize(in); got != want || err != nil {
			t.Errorf("%q: %d, %v; want %d", in, got, err, want)
		}
	}
	for in, want := range map[string]time.Duration{
		"7d": 168 * time.Hour, "1h30m": 90 * time.Minute, "1ms": time.Millisecond,
	} {
		if got, err := ParseTime(in); got != want || err != nil {
			t.Errorf("%q: %v, %v; want %v", in, got, err, want)
		}
	}
}

func TestMerge(t *testing.T) {
	file := settingsOf("/f", "module a.wasm", "shards 2", "arg one", "arg two", "env A=1", "env B=2",
		"input m=x", "input n=y")
	flags := settingsOf("/w", "shards 3", "arg three", "env B=9", "input n=z", "input o=q")
	var got []string
	for _, s := range Merge(file, flags) {
		got = append(got, s.Option+" "+s.Text)
	}
	want := []string{
		"module a.wasm", "env A=1", "input m=x", "shards 3", "arg three", "env B=9", "input n=z", "input o=q",
	}
	if !slices.Equal(got, want) {
		t.Errorf("merge: %q, want %q", got, want)
	}
}

func TestAudit(t *testing.T) {
	var key record.PublicKey
	m := record.Mesh{Name: "home", Keepers: []record.Member{{Key: key}}}
	prefix := key.ID().Short()
	for line, want := range map[string]struct {
		audit record.Audit
		named int
		err   string
	}{
		"audit none": {audit: record.AuditNone}, "audit any": {audit: record.AuditAny},
		"audit " + prefix:                {record.AuditAny, 1, ""},
		"audit " + prefix + ",everybody": {err: "self, any, none or a keeper"},
		"audit " + prefix + ",":          {err: "comma-separated keeper IDs"},
		"audit":                          {err: "comma-separated keeper IDs"},
	} {
		d, err := Read(settingsOf("", line))
		if err == nil {
			err = d.Resolve(m)
		}
		if want.err != "" {
			if err == nil || !strings.Contains(err.Error(), want.err) {
				t.Errorf("%q: %v, want %q", line, err, want.err)
			}
		} else if err != nil || d.Audit != want.audit || len(d.Auditors) != want.named {
			t.Errorf("%q: %v of %v, %v", line, d.Audit, d.Auditors, err)
		}
	}
}

// An ID prefix that matches two keepers is rejected.
func TestAmbiguousMember(t *testing.T) {
	byPrefix := map[string]record.Member{}
	for i := byte(0); ; i++ { // generate keys until two IDs start with the same character
		k := record.Member{Key: record.PublicKey{i}}
		prefix := k.Key.ID().String()[:1]
		other, found := byPrefix[prefix]
		byPrefix[prefix] = k
		if !found {
			continue
		}
		d := Options{auditorPrefixes: []string{prefix}}
		if err := d.Resolve(record.Mesh{Keepers: []record.Member{other, k}}); err == nil ||
			!strings.Contains(err.Error(), "matches 2 nodes") {
			t.Errorf("%q is %v: %v", prefix, d.Auditors, err)
		}
		return
	}
}

func TestNear(t *testing.T) {
	var key record.PublicKey
	m := record.Mesh{Name: "home", Gateways: []record.Member{{Key: key}}}
	d := Options{near: key.ID().Short()}
	if err := d.Resolve(m); err != nil || d.Needs.Near != key.ID() {
		t.Errorf("near: %v, %v", d.Needs.Near, err)
	}
	d = Options{near: "zzz"}
	if err := d.Resolve(m); err == nil || !strings.Contains(err.Error(), key.ID().Short()) {
		t.Errorf("unknown gateway: got %v, want an error that lists the gateways", err)
	}
}
