package cmd

import (
	"bufio"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/provider/policy"
)

func TestSetupAsksHowToShareTheMachine(t *testing.T) {
	const all = policy.Input | policy.Fullscreen | policy.Battery
	ram := policy.HostMemory{Total: 16 << 30}
	desktop, server, gpu := host{ram, true, true}, host{ram, true, false}, host{memory: ram}
	for name, tc := range map[string]struct {
		host          host
		file, answers string
		flags         []string
		questions     int
		memory        uint64
		signals       policy.Signals
		strangers     bool
		kernels       policy.KernelRule
	}{
		"the proposals":       {host: desktop, answers: "\n\n", questions: 2, signals: all},
		"other answers":       {host: desktop, answers: "4\n4GiB\nmaybe\nno\n", questions: 4, memory: 4 << 30},
		"a server":            {host: server, answers: "2GiB\n", questions: 1, memory: 2 << 30},
		"a desktop with GPU":  {host: host{ram, false, true}, answers: "y\n", questions: 1, signals: all},
		"a GPU for strangers": {host: gpu, strangers: true, answers: "y\n", questions: 1, kernels: policy.KernelsAllowed},
		"a GPU's default":     {host: gpu, strangers: true, answers: "\n", questions: 1},
		"a GPU in a team":     {host: gpu},
		"a CPU for strangers": {host: server, strangers: true, answers: "\n", questions: 1},
		"a decided GPU":       {host: gpu, strangers: true, file: "own-kernels: false", kernels: policy.KernelsDenied},
		"earlier settings": {
			host: desktop, file: "limits: {memory: 3GiB}\nreclaim-on: [battery]", answers: "\n", questions: 1,
			memory: 3 << 30, signals: policy.Battery,
		},
		"a script whose input has ended":   {host: desktop, questions: 1},
		"a script that passes the answers": {host: desktop, flags: []string{"floor", "hours", "service"}},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "policy.yaml")
			if err := os.WriteFile(path, []byte(tc.file), 0o600); err != nil {
				t.Fatal(err)
			}
			flags := new(flag.FlagSet)
			for _, name := range tc.flags {
				flags.String(name, "", "")
				if err := flags.Set(name, "given"); err != nil {
					t.Fatal(err)
				}
			}
			var out strings.Builder
			q := prompter{
				t: commands{Terminal: term.Terminal{Err: &out}}, c: cli.NewContext(cli.NewApp(), flags, nil),
				answers: bufio.NewReader(strings.NewReader(tc.answers)),
			}
			if err := q.sharing(path, tc.host, tc.strangers); err != nil {
				t.Fatal(err)
			}
			p, err := readPolicyDraft(path)
			if err != nil {
				t.Fatal(err)
			}
			asked := 0
			for _, question := range []string{"Memory to offer", "Stop tasks", "Let strangers"} {
				asked += strings.Count(out.String(), question)
			}
			if p.OwnKernels != tc.kernels {
				t.Errorf("the rule for own kernels is %d, want %d", p.OwnKernels, tc.kernels)
			}
			if asked != tc.questions || p.Limits.Memory != tc.memory || p.Presence.On != tc.signals {
				t.Errorf("after\n%s\nthe memory is %d, and the signals are %q", &out, p.Limits.Memory, p.Presence.On)
			}
		})
	}
}
