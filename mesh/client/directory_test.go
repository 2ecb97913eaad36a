package client_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"pgregory.net/rapid"

	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
)

type fatalf interface{ Fatalf(string, ...any) }

// plant creates a file with its directories. The content "-> TARGET" makes a link, and "key" a key as a home has it.
func plant(t fatalf, dir, name, content string) {
	name = filepath.Join(dir, name)
	err := os.MkdirAll(filepath.Dir(name), 0o700)
	target, isLink := strings.CutPrefix(content, "-> ")
	switch {
	case err != nil:
	case isLink:
		err = os.Symlink(target, name)
	case content == "key":
		_, err = identity.Open(name)
	default:
		err = os.WriteFile(name, []byte(content), 0o600)
	}
	if err != nil {
		t.Fatalf("%v", err)
	}
}

func git(t fatalf, dir string, args ...string) {
	if out, err := exec.Command("git", append([]string{"-C", dir}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("git %v: %v: %s", args, err, out)
	}
}

func needGitAndLinks(t *testing.T) {
	_, err := exec.LookPath("git")
	if err = errors.Join(err, os.Symlink("a", filepath.Join(t.TempDir(), "b"))); err != nil {
		t.Skip(err)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
}

func list(in client.Input) (paths []string, _ error) {
	listing, err := in.List()
	for _, f := range listing.Files {
		paths = append(paths, f.Path)
	}
	return paths, err
}

func privateKey() (der []byte, text string) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ = x509.MarshalECPrivateKey(key)
	return der, string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

// A fate is what the rules say about a drawn file.
type fate int

const (
	data fate = iota
	noData
	doubtful // unless git tracks it
	ignored  // doubtful only in a checkout
	credential
	homeKey
	foreignLink
)

// The job sees exactly the data, or the refusal names what is undecided.
func TestDrawnTreeIsSentWholeOrRefused(t *testing.T) {
	needGitAndLinks(t)
	_, key := privateKey()
	type file struct {
		name, content string
		fate          fate
	}
	files := []file{
		{"b.csv", "1", data}, {"t.zarr/.zarray", "{}", data}, {"._SUCCESS.crc", "", data}, {"near", "-> a", data},
		{"__pycache__/m.pyc", "", noData}, {".DS_Store", "", noData}, {"env/pyvenv.cfg", "", noData},
		{".notes", "", doubtful}, {".config/x", "", doubtful}, {"run.log", "", ignored}, {"build/y", "", ignored},
		{".env", "A=b", credential}, {"deploy", key, credential}, {"copy.pem", "key", homeKey},
		{"far", "-> " + os.Args[0], foreignLink},
	}
	template := t.TempDir()
	git(t, template, "init", "--template=")
	rapid.Check(t, func(r *rapid.T) {
		dir, isCheckout := t.TempDir(), rapid.Bool().Draw(r, "checkout")
		in, want := client.Input{Dir: os.DirFS(dir)}, []string{".gitignore", "a", "sub/a"}
		var tracked, undecided []string
		plant(r, dir, ".gitignore", "*.log\nbuild/\n")
		plant(r, dir, "a", "")
		plant(r, dir, "sub/a", "")
		if rapid.Bool().Draw(r, "home") {
			plant(r, dir, "ann/key", "key")
			plant(r, dir, "ann/mesh.cbor", "")
		}
		for _, f := range rapid.SliceOfNDistinct(rapid.SampledFrom(files), 0, 6, rapid.ID).Draw(r, "files") {
			parent := rapid.SampledFrom([]string{"", "sub"}).Draw(r, "parent")
			name := path.Join(parent, f.name)
			plant(r, dir, name, f.content)
			isTracked := isCheckout && rapid.Bool().Draw(r, "tracked")
			if isTracked {
				tracked = append(tracked, name)
			}
			if isTracked && f.fate < credential || f.fate == ignored && !isCheckout {
				f.fate = data
			}
			choice := rapid.SampledFrom([]string{"none", "skip", "name", "wildcard"}).Draw(r, "choice")
			switch choice {
			case "skip":
				in.Skip = append(in.Skip, "/"+name)
			case "name":
				in.Send = append(in.Send, "/"+name)
			case "wildcard":
				in.Send = append(in.Send, "/"+name+"*")
			}
			switch {
			case choice == "skip", f.fate == noData && choice != "name":
			case f.fate == data, choice == "name" && f.fate != homeKey, choice == "wildcard" && f.fate < credential:
				want = append(want, name)
			default:
				first, _, _ := strings.Cut(f.name, "/")
				undecided = append(undecided, path.Join(parent, first))
			}
		}
		if isCheckout {
			if err := os.CopyFS(dir, os.DirFS(template)); err != nil {
				r.Fatal(err)
			}
			git(r, dir, append([]string{"add", "--force", "a"}, tracked...)...)
		}
		got, err := list(in)
		if undecided != nil {
			want = nil
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			r.Fatalf("got %q and %v, want %q", got, err, want)
		}
		for _, name := range undecided {
			if !strings.Contains(fmt.Sprint(err), " "+name) {
				r.Fatalf("the refusal does not name %s: %v", name, err)
			}
		}
	})
}

func TestNamedDirectoriesLinksAndPatterns(t *testing.T) {
	needGitAndLinks(t)
	snapshot := "hub/datasets--a--b/snapshots/" + strings.Repeat("0", 40)
	dir := t.TempDir()
	for name, content := range map[string]string{
		".gitignore": "*.bin\n/ignored\n", "ignored/a.bin": "", "kept/.gitkeep": "", "kept/a.bin": "",
		"code/main.py": "", "code/a.bin": "", "code/out/b.bin": "", "code/out/c.bin": "",
		"hub/datasets--a--b/blobs/1": "", "hub/blobs/00/2": "", "hub/datasets--a--b/blobs/2": "-> ../../blobs/00/2",
		snapshot + "/a": "-> ../../blobs/1", snapshot + "/.b": "-> ../../blobs/2",
		"download/a": "", "download/.gitattributes": "", "download/.cache/huggingface/download/a.lock": "",
		".git/annex/objects/1": "", "annex/a": "-> ../.git/annex/objects/1", "config/a": "-> ../.git/config",
		"alias/data/a": "", "alias/data/private": "", "alias/b": "-> data", "cycle/data/x": "-> ..",
		"dangling/x": "-> gone", "home/key": "key", "home/node.key": "key", "stray/key": "key", "stray/a": "",
		"odd/a1": "", "odd/b1": "", "odd/c[1].p12": "", "odd/log/x": "", "odd/sub/log": "",
		"super/.github/lib/a": "",
		"outer/a":             "", "outer/clone/.gitignore": "x", "outer/clone/x": "", "damaged/.git": "", "damaged/a": "",
	} {
		plant(t, dir, name, content)
	}
	git(t, dir, "init")
	git(t, dir, "add", "kept/.gitkeep", "code/main.py")
	git(t, dir, "init", "outer/clone")
	git(t, dir, "init", "super/.github/lib")
	git(t, dir, "-C", "super/.github/lib", "add", "a")
	git(t, dir, "update-index", "--add", "--cacheinfo", "160000,"+strings.Repeat("1", 40)+",super/.github/lib")
	for _, c := range []struct {
		dir  string
		in   client.Input
		want string
	}{
		{dir: "ignored", want: "[a.bin]"},
		{dir: "kept", want: "[.gitkeep a.bin]"},
		{dir: "code", want: "ignored by git: a.bin, out"},
		{"code", client.Input{Send: []string{"*.bin"}, Skip: []string{"out/"}}, "[a.bin main.py]"},
		{"code", client.Input{Send: []string{"out/c.bin"}, Skip: []string{"out", "./a.*"}}, "[main.py out/c.bin]"},
		{"code", client.Input{Skip: []string{"**/*.bin"}}, "[main.py]"},
		{"code", client.Input{Skip: []string{"["}}, "invalid pattern"},
		{"odd", client.Input{Skip: []string{"[!a]1", "c[1].p12", "log/"}}, "[a1 sub/log]"},
		{"odd", client.Input{Send: []string{"c[1].p12"}, Skip: []string{"*"}}, "[c[1].p12]"},
		{"odd", client.Input{Send: []string{"[c]*"}}, "without wildcards: c[1].p12"},
		{"odd", client.Input{Skip: []string{"*1", "!a1"}}, "invalid pattern"},
		{dir: "super", want: "[.github/lib/a]"},
		{dir: "outer", want: "ignored by git: clone/x"},
		{dir: "damaged", want: "git, which has failed"},
		{"damaged", client.Input{Send: []string{"*"}}, "[a]"},
		{dir: snapshot, want: "[.b a]"},
		{dir: "download", want: "[.gitattributes a]"},
		{dir: "annex", want: "[a]"},
		{dir: "config", want: "--links skip: a"},
		{"config", client.Input{Links: client.FollowLinks}, "[a]"},
		{"config", client.Input{Links: client.SkipLinks}, "[]"},
		{"alias", client.Input{Skip: []string{"data/private"}}, "[b/a data/a]"},
		{dir: "cycle", want: "data/x is a link to a directory that contains it"},
		{dir: "dangling", want: "--links skip: x"},
		{"home", client.Input{Send: []string{"key"}}, "it is a home"},
		{"stray", client.Input{Send: []string{"key"}}, "can only be skipped: key"},
	} {
		c.in.Dir = os.DirFS(filepath.Join(dir, c.dir))
		paths, err := list(c.in)
		got := fmt.Sprint(paths)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %q and without %q: got %s, want %s", c.dir, c.in.Send, c.in.Skip, got, c.want)
		}
	}
}

func TestEnvironmentHidesNoOtherFiles(t *testing.T) {
	dir := fstest.MapFS{"venv/LICENSE": {}, "project/data.csv": {}, "project/lib/own.py": {}}
	for _, top := range []string{"venv", "py312", "project"} {
		for _, name := range []string{"pyvenv.cfg", "bin/activate", "lib/python3.12/site-packages/a.py"} {
			dir[top+"/"+name] = &fstest.MapFile{}
		}
	}
	const undecided = "beside other files: project/bin, project/lib, project/pyvenv.cfg"
	if got, err := list(client.Input{Dir: dir}); !strings.HasSuffix(fmt.Sprint(err), undecided) {
		t.Errorf("got %q and %v", got, err)
	}
	got, err := list(client.Input{Dir: dir, Skip: []string{"bin", "python*", "*.cfg"}, Send: []string{"*.py"}})
	if !slices.Equal(got, []string{"project/data.csv", "project/lib/own.py"}) {
		t.Errorf("got %q and %v", got, err)
	}
}

// On macOS, git composes the accents of the names that it prints, and so does a keyboard. The disk may not.
func TestNamesMatchInAnyUnicodeForm(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the fake git is a shell script")
	}
	dir, tools := filepath.Join(t.TempDir(), "e\u0301"), t.TempDir()
	for _, name := range []string{".git/HEAD", ".cafe\u0301", "prive\u0301/a"} {
		plant(t, dir, name, "")
	}
	const fakeGit = "#!/bin/sh\ncase $* in *--cached) printf '.café\\0';; *) printf 'privé/\\0';; esac\n"
	if err := os.WriteFile(filepath.Join(tools, "git"), []byte(fakeGit), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", tools)
	in := client.Input{Dir: os.DirFS(dir)}
	if got, err := list(in); !strings.HasSuffix(fmt.Sprint(err), "upload; ignored by git: prive\u0301") {
		t.Errorf("got %q and %v", got, err)
	}
	in.Skip = []string{"privé"}
	if got, err := list(in); !slices.Equal(got, []string{".cafe\u0301"}) {
		t.Errorf("got %q and %v", got, err)
	}
	in.Send = []string{"privé/a"}
	if got, err := list(in); len(got) != 2 {
		t.Errorf("got %q and %v", got, err)
	}
}

func TestNameWithABackslashIsRefusedBeforeTheUpload(t *testing.T) {
	in := client.Input{Dir: fstest.MapFS{`a\b`: {}}}
	if _, err := in.List(); !strings.Contains(fmt.Sprint(err), "backslash") {
		t.Errorf("got %v", err)
	}
	in.Skip = []string{"a?b"}
	if _, err := in.List(); err != nil {
		t.Error(err)
	}
}

func TestSkipThatIsAPathFromTheWorkingDirectoryIsRefused(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	plant(t, dir, "data/a", "")
	plant(t, dir, "data/private/b", "")
	for pattern, isRefused := range map[string]bool{
		"data/private": true, "./data/p*/": true, filepath.Join(dir, "data", "private", "b"): true,
		"/private": false, "private/b": false, "data/gone": false, "**/data/private": false, "data/": false,
	} {
		_, err := client.Input{Dir: os.DirFS("data"), Skip: []string{pattern}}.List()
		if isRefused != (err != nil) {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}

// A path in a job file starts at that file, which need not be in the working directory.
func TestSkipThatIsAPathFromElsewhereIsRefused(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"data/private/a", "data/log", "data/data/log"} {
		plant(t, dir, name, "")
	}
	for pattern, isRefused := range map[string]bool{
		"data/private": true, "~/project/data/private/": true, "../data/p*": true, "/in/corpus/private": true,
		"data/log": false, "data/gone": false, "other/private": false, "**/data/private": false,
	} {
		_, err := client.Input{Name: "corpus", Dir: os.DirFS(filepath.Join(dir, "data")), Skip: []string{pattern}}.List()
		if isRefused != (err != nil) {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}

func TestSkipThatIsAListIsRefused(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"private/a", "b.log", "old private/c", "x,b.log"} {
		plant(t, dir, name, "")
	}
	for pattern, isRefused := range map[string]bool{
		"private\n*.log\n": true, "private\n": true, "private,*.log": true, "gone, private": true, "private *.log": true,
		"*.{log,tmp}": true, " private": true, "*.{gone,lost}": false,
		"old private": false, "x,b.log": false, "gone,lost": false, "new private": false,
	} {
		_, err := client.Input{Dir: os.DirFS(dir), Skip: []string{pattern}}.List()
		if isRefused != (err != nil) {
			t.Errorf("%q: got %v", pattern, err)
		}
	}
}

func TestCredentialsAreFoundByTheirContent(t *testing.T) {
	der, key := privateKey()
	word := func(n int) string { return strings.Repeat("a", n) }
	secrets := map[string]string{
		"der": string(der), "ssh": strings.ReplaceAll(key, "EC ", "OPENSSH "), "yaml": strings.ReplaceAll(key, "\n", "\n  "),
		"json":      `{"private_key": ` + strconv.Quote(key) + "}",
		"encrypted": strings.Replace(key, "-\n", "-\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n", 1),
		"utf-16":    "\xff\xfe" + strings.Join(strings.Split(key, ""), "\x00"),
		"aws":       "[default]\naws_secret_access_key = " + word(40), "token": "hf_" + word(34),
		"docker": `{"auths": {"host": {"auth": "` + word(32) + `"}}}`, "invitation": client.Invite{}.Encode(),
		"sts": `{"SecretAccessKey": "` + word(40) + `"}`, "openai": "sk-" + word(20) + "T3BlbkFJ" + word(20),
		"gemini": "AIza" + word(35) + "\n", "config.py": `GOOGLE_API_KEY = "AIza` + word(35), "npm": "npm_" + word(36),
		"app": "ghs_" + word(36), "stripe": "sk_live_" + word(24), "prod.env": "A=b", "CERT.PFX": "",
		"terraform.tfstate.backup": "{}", "secrets.yaml~": "a: b", "prod.env.bak": "A=b", ".env~": "A=b",
	}
	harmless := map[string]string{
		"public": strings.ReplaceAll(key, "EC PRIVATE", "PUBLIC"), ".env.example": "A=", "sample.env": "A=",
		"data.csv.bak": "1", "~": "", ".old": "",
		"shop.html": `Stripe("pk_live_` + word(24) + `") <script src="maps?key=AIza` + word(35),
		"manual":    "A key starts with -----BEGIN PRIVATE KEY----- and a token with hf_. " + word(64),
	}
	all := maps.Clone(secrets)
	maps.Copy(all, harmless)
	for name, content := range all {
		_, err := client.Input{Dir: fstest.MapFS{name: {Data: []byte(content)}}, Hidden: true}.List()
		if _, isSecret := secrets[name]; isSecret != strings.Contains(fmt.Sprint(err), "credentials") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
