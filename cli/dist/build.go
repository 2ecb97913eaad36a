package main

import (
	"bytes"
	"cmp"
	"debug/elf"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// glibc is the version that the pinned compilers link against and that images contain.
const glibc = "2.28"

// pinned lists the conda-forge packages of the C compilers.
var pinned = []string{
	"gcc_impl_linux-64=15.2.0", "binutils_impl_linux-64=2.45.1", "sysroot_linux-64=" + glibc,
	"gcc_impl_linux-aarch64=15.2.0", "binutils_impl_linux-aarch64=2.45.1", "sysroot_linux-aarch64=" + glibc,
}

func (t target) triple() string {
	return map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[t.arch] + "-conda-linux-gnu"
}

// The compilers function returns the directory of the pinned C compilers, installing them if necessary. It returns ""
// if the build does not use them. A build for only the host platform does not install them, and uses the machine's
// gcc if they are absent.
func compilers(chosen []target, hostOnly bool) (string, error) {
	if !slices.ContainsFunc(chosen, func(t target) bool { return t.os == "linux" }) {
		return "", nil
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir, err := filepath.Abs(filepath.Join(cmp.Or(os.Getenv("IDLEMESH_TOOLS"), filepath.Join(cache, "idlemesh-build")),
		"compilers"))
	if err != nil {
		return "", err
	}
	done := file{"pinned", 0o644, []byte(strings.Join(pinned, "\n"))}
	if have, _ := os.ReadFile(filepath.Join(dir, done.path)); bytes.Equal(have, done.data) {
		return dir, nil
	}
	if hostOnly {
		log.Printf("using this machine's gcc, so meshctl needs this glibc or newer and no image is built; "+
			"use the target %s for a portable build", host)
		return "", nil
	}
	if _, err := exec.LookPath("micromamba"); err != nil {
		return "", errors.New("portable Linux builds need C compilers from conda-forge; " +
			"install micromamba, or build only the target host")
	}
	log.Printf("installing C compilers into %s (first use only; 240 MB to download, 1.8 GB on disk)", dir)
	if _, err := output(nil, "micromamba",
		append([]string{"create", "-y", "-q", "-p", dir, "-c", "conda-forge"}, pinned...)...); err != nil {
		return "", err
	}
	if err := dropRunPath(dir); err != nil {
		return "", err
	}
	return dir, done.write(dir)
}

// dropRunPath stops the compilers from adding their own directory to the run path of every program.
func dropRunPath(dir string) error {
	specs, err := readFiles(dir, "lib/gcc/*/*/specs", "")
	for _, f := range specs {
		f.data = regexp.MustCompile(`%\{!static:-rpath [^}]*\}`).ReplaceAll(f.data, nil)
		// Remove the file before rewriting it. It may be a hard link into conda's cache, which must not be modified.
		err = errors.Join(err, os.Remove(filepath.Join(dir, f.path)), f.write(dir))
	}
	return err
}

// build compiles meshctl for a target, at most once, and returns its path. Only Linux builds need cgo to load
// GPU drivers.
func (r release) build(t target) (string, error) {
	path := filepath.Join(r.scratch, t.name(), "meshctl")
	var env []string
	switch t.os {
	case "windows":
		path += ".exe"
	case "linux":
		env = []string{"CGO_ENABLED=1", "CGO_CFLAGS=-O2 -Wno-deprecated-declarations", "CGO_CPPFLAGS=", "CGO_LDFLAGS="}
		if r.compilers != "" { // set CC without a directory, because a machine-specific path would change the build ID
			env = append(env, "CC="+t.triple()+"-gcc", "PATH="+filepath.Join(r.compilers, "bin")+":"+os.Getenv("PATH"))
		}
	}
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	log.Printf("compiling %s for %s; the first time takes several minutes", r.version, t)
	return path, goBuild(t, env, "-o", path,
		fmt.Sprintf("-ldflags=-s -w -X %s.release=%s -X %[1]s.releaseCommit=%[3]s",
			r.module+"/cli/internal/localnode", r.version, r.commit), "./cli/meshctl")
}

func goBuild(t target, env []string, args ...string) error {
	fixed := []string{
		"GOOS=" + t.os, "GOARCH=" + t.arch, "CGO_ENABLED=0", "GOAMD64=v1", "GOARM64=v8.0", "GOWORK=off",
		"GOFLAGS=-trimpath -buildvcs=false",
	}
	_, err := output(append(fixed, env...), "go", append([]string{"build"}, args...)...)
	return err
}

// meshctl runs the host build and returns its output.
func (r release) meshctl(args ...string) ([]byte, error) {
	path, err := r.build(host)
	if err != nil {
		return nil, err
	}
	return output(nil, path, args...)
}

// commonFiles returns the files that every target includes: help, documentation, modules and cluster files.
func (r release) commonFiles() (all []file, err error) {
	for _, printed := range [][]string{
		{"share/man/man1/meshctl.1", "packaging", "man"},
		{"share/bash-completion/completions/meshctl", "completion", "bash"},
		{"share/zsh/site-functions/_meshctl", "completion", "zsh"},
		{"share/fish/vendor_completions.d/meshctl.fish", "completion", "fish"},
	} {
		text, err := r.meshctl(printed[1:]...)
		if err != nil {
			return nil, err
		}
		all = append(all, file{printed[0], 0o644, text})
	}
	if _, err := r.meshctl("packaging", "modules", r.scratch); err != nil {
		return nil, err
	}
	const doc, cluster = "share/doc/idlemesh", "share/meshctl/cluster"
	for _, read := range [][3]string{
		{r.scratch, "*.wasm", "share/meshctl"},
		{".", "LICENSE", doc},
		{".", "README.md", doc},
		{".", "SECURITY.md", doc},
		{".", "docs/*.*", doc},
		{".", "docs/*/*.*", doc},
		{"cli/dist/cluster", "chart/*.yaml", cluster},
		{"cli/dist/cluster", "chart/templates/*", cluster},
		{"cli/dist/cluster", "rules.yaml", cluster},
		{"cli/dist/cluster", "grafana.json", cluster},
	} {
		files, err := readFiles(read[0], read[1], read[2])
		if err != nil {
			return nil, err
		}
		all = append(all, files...)
	}
	return all, nil
}

// minGlibc returns the oldest glibc version that a program runs on.
func minGlibc(program []byte) (string, error) {
	f, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return "", err
	}
	symbols, err := f.ImportedSymbols()
	least := 0
	for _, s := range symbols {
		var minor int
		if _, err := fmt.Sscanf(s.Version, "GLIBC_2.%d", &minor); err == nil {
			least = max(least, minor)
		}
	}
	return fmt.Sprint("2.", least), err
}
