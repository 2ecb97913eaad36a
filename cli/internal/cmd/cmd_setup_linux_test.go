package cmd

import (
	"bufio"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/service"
	"idlemesh/cli/internal/term"
)

// This test is not a script, because setup would install a system-wide service if root ran it.
func TestSetupKeepsTheFlagsOfAnInstalledService(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("PATH", home)
	for _, fake := range []string{"systemctl", "loginctl"} {
		if err := os.WriteFile(filepath.Join(home, fake), []byte("#!/bin/sh\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	setup := func(s service.Service) (unit, stderr string) {
		t.Helper()
		var out strings.Builder
		q := prompter{
			t:       commands{Terminal: term.Terminal{Err: &out}},
			c:       cli.NewContext(cli.NewApp(), new(flag.FlagSet), nil),
			answers: bufio.NewReader(strings.NewReader("yes\n")),
		}
		if _, err := q.service(s); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(s.File())
		if err != nil {
			t.Fatal(err)
		}
		return string(text), out.String()
	}

	t.Setenv("RUSTICL_ENABLE", "radeonsi")
	t.Setenv("NO_PROXY", "/old")
	old := nodeService("/old/meshctl", home, time.Hour)
	old.Args = append(old.Args, "--gateway=true", "--floor=0.2")
	setup(old)

	t.Setenv("RUSTICL_ENABLE", "")
	t.Setenv("NO_PROXY", "/new")
	unit, stderr := setup(nodeService("/new/meshctl", home, serviceDrain))
	for _, want := range []string{
		"=/new/meshctl", "run --drain 1h0m0s --gateway=true --floor=0.2\n", "TimeoutStopSec=3620",
		"RUSTICL_ENABLE=radeonsi", "NO_PROXY=/new",
	} {
		if !strings.Contains(unit, want) {
			t.Errorf("no %q in\n%s", want, unit)
		}
	}
	if strings.Contains(unit, "=/old") || !strings.Contains(stderr, "--floor=0.2 takes precedence") {
		t.Errorf("the same home: printed %q and installed\n%s", stderr, unit)
	}

	// A setting that the installed flags would override is refused.
	refusal := func(name string) error {
		flags := new(flag.FlagSet)
		flags.String("home", home, "")
		flags.String(name, "", "")
		if err := flags.Set(name, "1"); err != nil {
			t.Fatal(err)
		}
		return refuseOverriddenFlags(cli.NewContext(cli.NewApp(), flags, nil), old)
	}
	if floor, hours := refusal("floor"), refusal("hours"); term.Status(floor) != 2 || hours != nil {
		t.Errorf("a service with --floor: --floor gives %v, and --hours %v", floor, hours)
	}
	withPolicy := nodeService("/old/meshctl", home, time.Hour)
	withPolicy.Args = append(withPolicy.Args, "--gateway=true", "--policy=/elsewhere.yaml")
	if err := withPolicy.Install(); err != nil {
		t.Fatal(err)
	}
	if err := refusal("hours"); term.Status(err) != 2 {
		t.Errorf("a service with another policy: --hours gives %v", err)
	}

	unit, stderr = setup(nodeService("/new/meshctl", t.TempDir(), serviceDrain))
	if strings.Contains(unit, "--gateway") || !strings.Contains(stderr, "--gateway") {
		t.Errorf("another home: printed %q and installed\n%s", stderr, unit)
	}
}
