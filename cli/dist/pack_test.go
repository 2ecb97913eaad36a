package main

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// The test packs a small program in place of meshctl, which takes minutes to build with the flags of a release. The
// scripts in the directory checks install the real files.
func TestReleaseFilesAreCompleteAndReproducible(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the packages are built on Linux")
	}
	t.Chdir("../..")
	r := release{version: "1.2.3", time: time.Unix(1e9, 0).UTC(), scratch: t.TempDir()}
	run := func(name string, args ...string) string {
		t.Helper()
		out, err := output(nil, name, args...)
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	run("go", "build", "-o", filepath.Join(r.scratch, host.name(), "meshctl"), "cli/dist/testdata/echo.go")
	common := []file{{"share/meshctl/hello.wasm", 0o644, []byte("module")}}
	first, err := r.pack(host, common)
	if err != nil {
		t.Fatal(err)
	}
	second, err := r.pack(host, common)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for i, f := range first {
		if !bytes.Equal(f.data, second[i].data) {
			t.Errorf("%s differs between two builds", f.path)
		}
		if err := f.write(dir); err != nil {
			t.Fatal(err)
		}
	}

	prefix := filepath.Join(dir, host.name())
	run("tar", "-C", dir, "-xzf", prefix+".tar.gz")
	run("dpkg-deb", "--extract", prefix+".deb", dir)
	for _, root := range []string{prefix, filepath.Join(dir, "usr")} {
		if got := run(filepath.Join(root, "bin/meshctl"), "hello"); strings.TrimSpace(got) != "hello" {
			t.Errorf("the program in %s printed %q", root, got)
		}
		if _, err := os.Stat(filepath.Join(root, common[0].path)); err != nil {
			t.Error(err)
		}
	}
	checkWheel(t, first[len(first)-1])
}

// checkWheel requires the program, the module and every source file of the Python package.
func checkWheel(t *testing.T, f file) {
	wheel, err := zip.NewReader(bytes.NewReader(f.data), int64(len(f.data)))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"idlemesh-1.2.3.data/scripts/meshctl", "idlemesh-1.2.3.data/data/share/meshctl/hello.wasm"}
	err = fs.WalkDir(os.DirFS("cli/python"), "idlemesh", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".py" {
			want = append(want, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range want {
		if _, err := fs.Stat(wheel, name); err != nil {
			t.Errorf("%s: %v", f.path, err)
		}
	}
}
