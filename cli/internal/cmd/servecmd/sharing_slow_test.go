//go:build slow

package servecmd

import (
	"encoding/json"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/ledger/record"
)

// output runs a command that must succeed, and returns its standard output and error together.
func (m *mesh) output(home string, args ...string) string {
	m.Helper()
	out, err := m.Command(home, args...).CombinedOutput()
	if err != nil {
		m.Fatalf("%q: %v: %s", args, err, out)
	}
	return string(out)
}

// spent returns the number of the account's jobs, and what they have cost in credits.
func (m *mesh) spent() (count int, credits float64) {
	var jobs []struct {
		Spent record.Amount `json:"spent_ucr"`
	}
	m.Decode(&jobs, gateway, "job", "list")
	for _, j := range jobs {
		credits += float64(j.Spent) / float64(record.Credit)
	}
	return len(jobs), credits
}

// The provider has the memory for one of two models. With one slot it also lacks the slot for the other.
//
// Slow: It serves a model on a mesh of processes.
func TestCommandsShareAProvider(t *testing.T) {
	t.Parallel()
	for _, slots := range []string{"2", "1"} {
		t.Run("slots="+slots, func(t *testing.T) {
			m := newMesh(t, 0)
			m.StartCPUProvider(provider(0), "--cpu-memory", "600MiB", "--slots", slots)
			file := m.add("m", small(gguf.Q8))
			m.Run(gateway, "models", "add", file, "--name", "m", "--cache", "200000")
			m.Run(gateway, "models", "add", file, "--name", "other", "--cache", "190000")
			m.serveWith()
			m.await(m.URL+"/models/m", `"replicas":0`)
			m.Until("the provider", func() bool { return strings.Contains(m.Run(gateway, "node", "status"), " free") })
			m.ask(1, 3, func(string) {})
			status := m.Run(provider(0), "node", "status")
			if !strings.Contains(status, "1 running") || strings.Contains(status, "busy: 1 of 1") != (slots == "1") {
				t.Errorf("the provider's status is:\n%s", status)
			}

			out := m.output(gateway, "run", "m", "--max-tokens", "3", "Hi")
			if jobs, _ := m.spent(); jobs != 1 || !strings.Contains(out, "sharing j-") {
				t.Errorf("run did not use the server's replica; there are %d jobs: %s", jobs, out)
			}
			m.output(gateway, "run", "other", "--max-tokens", "3", "Hi")
			m.await(m.URL+"/models/m", `"replicas":0`)
			if m.Logged("stopping an idle replica") == 0 {
				t.Error("the server's replica did not give way")
			}
			if slots == "1" {
				m.checkBills()
			}
		})
	}
}

// checkBills compares what run and batch print with what their jobs have cost.
func (m *mesh) checkBills() {
	_, before := m.spent()
	out := m.output(gateway, "run", "other", "--max-tokens", "3", "Hi")
	_, afterRun := m.spent()
	var printed float64
	if bill := regexp.MustCompile(`bill +([\d.]+) cr`).FindStringSubmatch(out); bill != nil {
		printed, _ = strconv.ParseFloat(bill[1], 64)
	}
	if printed == 0 || math.Abs(printed-(afterRun-before)) > 1e-9 {
		m.Errorf("run cost %.9f cr, and printed: %s", afterRun-before, out)
	}

	input := m.Path("in.txt")
	m.Check(os.WriteFile(input, []byte("Hi\n"), 0o600))
	var summary batchSummary
	out = m.Run(gateway, "batch", "other", input, input+".jsonl", "--max-tokens", "3", "-o", "json")
	m.Check(json.Unmarshal([]byte(out), &summary))
	if _, after := m.spent(); summary.Cost == 0 || math.Abs(summary.Cost-(after-afterRun)) > 1e-9 {
		m.Errorf("batch cost %.9f cr, and printed %.9f cr", after-afterRun, summary.Cost)
	}
}
