package service

import (
	"encoding/xml"
	"slices"
	"strings"
	"testing"
	"time"
)

func serviceWithSpecialChars() Service {
	return Service{Program: "/my bin/100%/meshctl",
		Args: []string{"$HOME %h", "a\nUser=root", `"\`, "{{Name}}", ";", "", "<é&"},
		Env:  []string{"A=$b %c"}, System: true, Account: "node", Drain: time.Minute}
}

func TestUnitEscapesArguments(t *testing.T) {
	lines := strings.Split(serviceWithSpecialChars().Unit(), "\n")
	for _, want := range []string{
		`ExecStart="/my bin/100%%/meshctl" "$$HOME %%h" "a\x0aUser=root" "\x22\x5c" "\x7b\x7bName}}" "\x3b" "" "<\xc3\xa9&"`,
		`Environment="A=$b %%c"`, "User=node", "TimeoutStopSec=80",
	} {
		if !slices.Contains(lines, want) {
			t.Errorf("no line %s in\n%s", want, serviceWithSpecialChars().Unit())
		}
	}
}

func TestPlistEscapesArguments(t *testing.T) {
	s := serviceWithSpecialChars()
	var got struct {
		Command []string `xml:"dict>array>string"`
	}
	err := xml.Unmarshal([]byte(s.plist()), &got)
	if err != nil || !slices.Equal(got.Command, append([]string{s.Program}, s.Args...)) ||
		strings.Contains(s.plist(), "{{") {
		t.Errorf("%q, %v from\n%s", got.Command, err, s.plist())
	}
}
