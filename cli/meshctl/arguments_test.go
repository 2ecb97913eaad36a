package main

import (
	"slices"
	"strings"
	"testing"

	"idlemesh/mesh/client"
)

func TestSecretsLeaveTheArguments(t *testing.T) {
	invite := client.Invite{Addrs: []string{"192.0.2.7:7117"}}.Encode()
	hidden := strings.Repeat("*", len(invite))
	for line, want := range map[string]string{
		"node run --join " + invite + " --name bob":    "node run --join " + hidden + " --name bob",
		"setup --join=" + invite:                       "setup --join=" + hidden,
		"mesh join " + invite:                          "mesh join " + hidden,
		"submit m.wasm --env TOKEN=abc --env=B=de A=b": "submit m.wasm --env TOKEN=*** --env=B=** A=b",
	} {
		original := strings.Fields(strings.Clone(line)) // A literal's memory is read-only.
		if args := takeArguments(original); !slices.Equal(args, strings.Fields(line)) {
			t.Errorf("the command gets %q", args)
		}
		if got := strings.Join(original, " "); got != want {
			t.Errorf("the process shows %q, want %q", got, want)
		}
	}
}
