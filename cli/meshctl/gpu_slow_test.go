//go:build slow && linux && cgo

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/cli/internal/proctest"
)

// TestGPUScripts runs nodes against a fake NVIDIA driver. As on a freshly booted machine, CUDA works only after
// nvidia-modprobe has run. The fake nvidia-modprobe fails if it is run from a sandboxed worker, or if a file named
// "broken" exists.
//
// Slow: Each script runs a node process and waits for its sensors in real time.
func TestGPUScripts(t *testing.T) {
	if _, err := os.Stat("/dev/nvidia-uvm"); err == nil {
		t.Skip("this machine has a working NVIDIA driver")
	}
	proctest.Need(t, "gcc")
	const helper = "#!/bin/sh\ntest -n \"$WORK\" && test ! -e \"$WORK/broken\" || exit 1\n" +
		"test \"$*\" != '-u -c 0' || touch \"$WORK/uvm\"\n"
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "nvidia-modprobe"), []byte(helper), 0o700); err != nil {
		t.Fatal(err)
	}
	proctest.Scripts{
		Dir: "testdata/gpu",
		Setup: func(e *testscript.Env) error {
			at := func(name string) string { return filepath.Join(e.WorkDir, name) }
			e.Setenv("LD_LIBRARY_PATH", e.WorkDir)
			e.Setenv("PATH", bin+":"+e.Getenv("PATH"))
			output, err := exec.Command("gcc", "-shared", "-fPIC", fmt.Sprintf("-DSTATE=%q", e.WorkDir), "-o",
				at("libcuda.so.1"), "testdata/gpu/driver.c").CombinedOutput()
			if err != nil {
				return fmt.Errorf("compile the fake driver: %w: %s", err, output)
			}
			return errors.Join(os.Symlink("libcuda.so.1", at("libnvidia-ml.so.1")),
				os.Mkdir(at("processes"), 0o700))
		},
	}.Run(t)
}
