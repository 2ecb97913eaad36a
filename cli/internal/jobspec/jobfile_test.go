package jobspec

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
)

func TestParseJobFile(t *testing.T) {
	got, err := parseJobFile("job.yaml", "/jobs", []byte(`# a job
module: m.wasm
input: {model: data/m.bin, tok: /abs/t}
arg: [one, "two words", -3]
env:
  A: "007"
  B: a=b
label: ["run=7", x=y]
shards: 4
max-price: 0.40
gpu: null-ish
`))
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, s := range got {
		lines = append(lines, s.Option+" "+s.absolute())
	}
	want := []string{"module /jobs/m.wasm", "input model=/jobs/data/m.bin", "input tok=/abs/t", "arg one",
		"arg two words", "arg -3",
		"env A=007", "env B=a=b", "label run=7", "label x=y", "shards 4", "max-price 0.40", "gpu null-ish"}
	if !slices.Equal(lines, want) {
		t.Errorf("got %q\nwant %q", lines, want)
	}
	if got[7].Where != "submit: job.yaml:7: env" {
		t.Errorf("where: %q", got[7].Where)
	}
}

func TestAliasesStandForTheirValuesEverywhere(t *testing.T) {
	got, err := parseJobFile("job.yaml", "/jobs", []byte("gpu: &x a\nenv: {*x : b}\naudit: [*x, c]\n"))
	if err != nil || len(got) != 3 || got[1].Text != "a=b" || got[2].Text != "a,c" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestJobFileAcceptsWhatYAMLWritersEmit(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	for in, want := range map[string]string{
		"---\nshards: 2\n---\n":                 "shards 2",
		"---\n# nothing\n---\nshards: 2\n...\n": "shards 2",
		"null\n":                                "",
		"gpu: null\nregion: ~\nenv:\nlabel: {a: null, b: 'null'}": "label b=null",

		"base: &b {shards: 2, gpu: a, tier: gold}\n<<: *b\nshards: 3\ntier: null": "shards 3; gpu a",
		"<<: [{<<: {gpu: a}}, {gpu: b, shards: 2}]":                               "gpu a; shards 2",
		"label: &l {a: 1}\nenv: {<<: *l, a: 3, '<<': c}":                          "label a=1; env a=3; env <<=c",
		"env: &e {<<: *e, a: 1}":                                                  "env a=1",

		"max-total: 1.0e-05\nfuel: 6e+10\nshards: 4.0":         "max-total 0.00001; fuel 60000000000; shards 4",
		"max-price: .5\nretries: 1_0":                          "max-price 0.5; retries 10",
		"node: 12e3\narg: 1.0e-05\nenv: {A: 4.0}\nshards: 4.5": "node 12e3; arg 1.0e-05; env A=4.0; shards 4.5",

		"input: {a: ~/x}\narg: ~/x": "input a=" + filepath.Join(home, "x") + "; arg ~/x",
	} {
		settings, err := parseJobFile("job.yaml", "/jobs", []byte(in))
		var lines []string
		for _, s := range settings {
			lines = append(lines, s.Option+" "+s.absolute())
		}
		if got := strings.Join(lines, "; "); err != nil || got != want {
			t.Errorf("%q: got %q and %v, want %q", in, got, err, want)
		}
	}
}

func TestDirectoryNamedTildeIsNotTheHome(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "~"), 0o700); err != nil {
		t.Fatal(err)
	}
	if got := (Setting{Option: "module", Text: "~/x", dir: dir}).absolute(); got != filepath.Join(dir, "~", "x") {
		t.Errorf("got %s", got)
	}
}

func TestParseJobFileErrors(t *testing.T) {
	for in, want := range map[string]string{
		"shards: 1\nshrads: 2":          `job.yaml:2: unknown key "shrads": did you mean shards?`,
		"zzzzzzzz: 2":                   `job.yaml:1: unknown key "zzzzzzzz"`,
		"output-dir: x":                 `job.yaml:1: unknown key "output-dir"`,
		"\n\nshards: [1]":               "job.yaml:3: shards: expected a scalar value",
		"env: {A: }":                    `job.yaml:1: env: A: write null to leave it out, or "" for that text`,
		"input: {a: ~}":                 `or "~" for that text`,
		"arg: [a, null]":                "job.yaml:1: arg: expected a scalar value",
		"<<: 4":                         "job.yaml:1: <<: expected a mapping",
		"<<: {shrads: 2}":               "did you mean shards?",
		"shrads: &n 2\nretries: *n":     "did you mean shards?",
		"defaults: &unused {shards: 2}": `unknown key "defaults"`,
		"env: {A: {B: c}}":              "job.yaml:1: env: expected a scalar value",
		"arg: {a: b}":                   "job.yaml:1: arg: expected a scalar value",
		"env: {a=b: c}":                 `job.yaml:1: env: "a=b": a name must not contain =`,
		"env: x":                        `job.yaml:1: env: "x": expected NAME=VALUE`,
		"shards: 1\nshards: 2":          "job.yaml:2: shards is given twice",
		"providers: [a]":                "did you mean provider?",
		"audit: [a, ~]":                 "job.yaml:1: audit: expected a scalar value",
		"```yaml\nverify: true":         "Markdown fence on line 1",
		"verify:\u00a0true":             "non-breaking space on line 1",
		"- a":                           "job.yaml:1: expected keys and values",
		"shards: 1\n---\nshards: 2":     "expected a single YAML document",
		"shards: [":                     "line 1",
		"arg: &a [x]\nenv: *a":          `job.yaml:1: env: "x": expected NAME=VALUE or a mapping`,
		"? {a: b}\n: c":                 "unknown key",
		"arg: &a [*a]":                  "",
		strings.Repeat("[", 20_000):     "",
		"shards: !!binary gIGC\nx: 1\n": "",
	} {
		_, err := parseJobFile("job.yaml", "/jobs", []byte(in))
		if err == nil || term.Status(err) != 2 || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: %v, want %q", in, err, want)
		}
	}
	if got, err := parseJobFile("job.yaml", "/", nil); len(got) != 0 || err != nil {
		t.Errorf("an empty file: %v, %v", got, err)
	}
}

func TestAuditTakesAListOfKeepers(t *testing.T) {
	for _, text := range []string{"audit: [ab, cd]", "audit: ab, cd"} {
		settings, err := parseJobFile("job.yaml", "/", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		if d, err := Read(settings); err != nil || !slices.Equal(d.auditorPrefixes, []string{"ab", "cd"}) {
			t.Errorf("%s: %+v, %v", text, d, err)
		}
	}
}

func TestWriteJobFile(t *testing.T) {
	in := settingsOf("/w", "module m.wasm", "input a=x", "input b=-", "arg 1", "arg ", "arg - x: y", "env A=1=2",
		"shards 3", "max-price 0.40", "gpu yes", "region 1\n2")
	var b bytes.Buffer
	if err := WriteJobFile(&b, in); err != nil {
		t.Fatal(err)
	}
	out, err := parseJobFile("job.yaml", "/elsewhere", b.Bytes())
	if err != nil {
		t.Fatalf("%v\n%s", err, b.String())
	}
	var got, want []string
	for i := range in {
		want = append(want, in[i].Option+" "+in[i].absolute())
	}
	for i := range out {
		got = append(got, out[i].Option+" "+out[i].absolute())
	}
	if !slices.Equal(got, want) {
		t.Errorf("came back as %q\nwant %q\n%s", got, want, b.String())
	}
}

func FuzzParseJobFile(f *testing.F) {
	f.Add([]byte("module: m.wasm\ninput: {a: b}\narg: [c]\nshards: 4\n"))
	f.Add([]byte("env: {A: &x 1, B: *x}"))
	f.Add([]byte("<<: {env: ['<<=1'], fuel: 1e3, gpu: ~}\n---\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		got, err := parseJobFile("job.yaml", "/jobs", in)
		if err != nil {
			if term.Status(err) != 2 {
				t.Errorf("got %v, want a usage error", err)
			}
			return
		}
		var b bytes.Buffer
		if err := WriteJobFile(&b, got); err != nil {
			t.Fatal(err)
		}
		again, err := parseJobFile("job.yaml", "/", b.Bytes())
		if err != nil || len(again) != len(got) {
			t.Errorf("%d settings became %d, %v\n%s", len(got), len(again), err, b.String())
		}
	})
}
