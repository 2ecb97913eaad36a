// Dist builds the release files into dist/ at the repository root: archives, packages, images, wheels, bills of
// materials and checksums.
//
//	go run -C cli/dist . [host | OS/ARCH]…
//	go run -C cli/dist . wheel ABSOLUTE-DIR
//
// The build is reproducible for a given commit and Go version. Dist is a separate module, so that meshctl does not
// depend on packaging libraries.
package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

const summary = "Sell idle GPU time, or run WebAssembly jobs on it"

type target struct{ os, arch string }

var (
	host    = target{runtime.GOOS, runtime.GOARCH}
	targets = []target{
		{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "arm64"}, {"darwin", "amd64"}, {"windows", "amd64"},
	}
)

func (t target) String() string { return t.os + "/" + t.arch }

// name returns the common prefix of a target's file names.
func (t target) name() string { return "idlemesh-" + t.os + "-" + t.arch }

// A release holds the settings of one run.
type release struct {
	version, commit string
	time            time.Time // modification time of every file
	module          string    // path of the main module
	scratch         string
	compilers       string // directory of the pinned C compilers; empty means the machine's own
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("dist: ")
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	var wheelDir string
	if len(args) == 2 && args[0] == "wheel" {
		wheelDir, args = args[1], []string{"host"}
	}
	chosen, err := choose(args)
	if err != nil {
		return err
	}
	if _, err := os.Stat("../meshctl"); err != nil || os.Chdir("../..") != nil {
		return errors.New("wrong directory; run 'go run -C cli/dist . host' from the repository root")
	}
	r, err := describe()
	if err != nil {
		return err
	}
	if r.compilers, err = compilers(chosen, slices.Equal(args, []string{"host"})); err != nil {
		return err
	}
	if r.scratch, err = os.MkdirTemp("", "dist"); err != nil {
		return err
	}
	defer os.RemoveAll(r.scratch)
	common, err := r.commonFiles()
	if err != nil {
		return err
	}
	if wheelDir != "" {
		return r.writeWheel(wheelDir, common)
	}
	if err := os.RemoveAll("dist"); err != nil {
		return err
	}
	var sums []byte
	for _, t := range chosen {
		made, err := r.pack(t, common)
		if err != nil {
			return fmt.Errorf("%s: %w", t, err)
		}
		for _, f := range made {
			sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(f.data), f.path)
			if err := f.write("dist"); err != nil {
				return err
			}
			fmt.Printf("%s  %.1f MB\n", filepath.Join("dist", f.path), float64(len(f.data))/1e6)
		}
	}
	return file{"SHA256SUMS", 0o644, sums}.write("dist")
}

func choose(args []string) (chosen []target, err error) {
	if len(args) == 0 {
		return targets, nil
	}
	for _, a := range args {
		i := slices.IndexFunc(targets, func(t target) bool { return a == t.String() || a == "host" && t == host })
		if i < 0 {
			return nil, fmt.Errorf("unknown target %q: use host or any of %v", a, targets)
		}
		chosen = append(chosen, targets[i])
	}
	return chosen, nil
}

// describe takes the version and time from VERSION and SOURCE_DATE_EPOCH, or else from git. Without git it uses
// version 0.0.0 and 1980, the earliest date that a zip file can store.
func describe() (r release, err error) {
	git := func(args ...string) string {
		out, _ := exec.Command("git", append([]string{"--git-dir=.git"}, args...)...).Output()
		return string(bytes.TrimSpace(out))
	}
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), git("log", "-1", "--format=%ct"),
		"315532800"), 10, 64)
	if err != nil {
		return r, fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}
	r.time, r.commit = time.Unix(seconds, 0).UTC(), git("rev-parse", "HEAD")
	r.version = cmp.Or(git("describe", "--tags", "--abbrev=0", "--match=v[0-9]*"), "0.0.0")
	modified := git("status", "--porcelain") != ""
	if r.commit != "" && (modified || git("describe", "--tags", "--match=v[0-9]*") != r.version) {
		r.version += "+" + r.time.Format("20060102150405") + "." + r.commit[:7]
	}
	if modified {
		r.version += ".modified"
	}
	r.version = strings.TrimPrefix(cmp.Or(os.Getenv("VERSION"), r.version), "v")
	module, err := output(nil, "go", "list", "-m")
	r.module = string(bytes.TrimSpace(module))
	return r, err
}

// A bundle holds the files for one target, with paths relative to /usr.
type bundle struct {
	release
	target  target
	program []byte
	files   []file
	modules []module
}

// bundle builds the files for a target.
func (r release) bundle(t target, common []file) (bundle, error) {
	b := bundle{release: r, target: t}
	path, err := r.build(t)
	if err != nil {
		return b, err
	}
	if b.program, err = os.ReadFile(path); err != nil {
		return b, err
	}
	if b.modules, err = modulesOf(path); err != nil {
		return b, err
	}
	notices, err := licences(append([]module{markdownIt}, b.modules...))
	b.files = append([]file{
		{"bin/" + filepath.Base(path), 0o755, b.program}, {"share/doc/idlemesh/THIRD-PARTY", 0o644, notices},
	}, common...)
	return b, err
}

// pack returns all release files for a target.
func (r release) pack(t target, common []file) (made []file, err error) {
	b, err := r.bundle(t, common)
	if err != nil {
		return nil, err
	}
	for _, format := range []struct {
		ending string
		wanted bool
		make   func() ([]byte, error)
	}{
		{".tar.gz", t.os != "windows", b.tarball},
		{".zip", t.os == "windows", b.zip},
		{".deb", t.os == "linux", b.deb},
		{".rpm", t.os == "linux", b.rpm},
		{".image.tar", t.os == "linux" && r.compilers != "", b.image},
		{".cdx.json", true, b.sbom},
	} {
		if !format.wanted {
			continue
		}
		data, err := format.make()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", format.ending, err)
		}
		made = append(made, file{t.name() + format.ending, 0o644, data})
	}
	wheel, err := b.wheel()
	return append(made, wheel), err
}

// output runs a command with additional environment variables, and returns its standard output.
func output(env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmd, err)
	}
	return out, nil
}
