//go:build unix

package service

import (
	"slices"
	"testing"
)

func TestDefinitionsRoundTrip(t *testing.T) {
	s := serviceWithSpecialChars()
	check := func(command, env []string, err error) {
		t.Helper()
		if err != nil || !slices.Equal(command, append([]string{s.Program}, s.Args...)) || !slices.Equal(env, s.Env) {
			t.Errorf("got %q, %q, %v", command, env, err)
		}
	}
	check(parseUnit(s.Unit()))
	check(parsePlist([]byte(s.plist())))
}

func TestUnitWithUnsupportedSyntaxIsRejected(t *testing.T) {
	for _, args := range []string{"$FLAGS", "%h/policy", "'a b'", `--policy="a b"`, "\\\n--gateway"} {
		if command, _, err := parseUnit("ExecStart=/bin/meshctl " + args); err == nil {
			t.Errorf("%s was read as %q", args, command)
		}
	}
}
