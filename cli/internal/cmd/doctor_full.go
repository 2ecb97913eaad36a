package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/devicetest"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
)

// A deviceReport is the output of `meshctl doctor --full`.
type deviceReport struct {
	Build localnode.BuildInfo `json:"build"`
	// System gives the releases of the Linux kernel and of NVIDIA's driver, where they are known.
	System string `json:"system,omitempty"`
	// Result is "passed", "failed" or "interrupted".
	Result string `json:"result"`
	devicetest.Report
}

// doctorFull tests one device in depth, and prints a report that its user can publish.
func (t commands) doctorFull(c *cli.Context) error {
	device := c.String("device")
	if err := checkDevice(device); err != nil {
		return err
	}
	if c.IsSet("join") {
		return term.Usage("meshctl doctor --join", "doctor: --full uses no network, so it excludes --join")
	}
	progress := &fullProgress{screen: term.NewScreen(t.Terminal)}
	cfg := devicetest.Config{
		Workers: sharingWorkers(device), Short: c.Bool("short"),
		Module:   func(name string) ([]byte, error) { return jobspec.LoadBundled(c.Context, t.Terminal, name) },
		Progress: progress.step, Finished: progress.finished,
	}
	handover.Report(c.Context, "doctor", cfg)
	t.noteCPU(c.Context, device)
	machine := machineChecks(c.Context, progress)
	report, err := devicetest.Run(c.Context, cfg)
	progress.screen.Close()
	if err != nil && c.Context.Err() == nil {
		return err
	}
	report.Checks = append(machine, report.Checks...)
	r := deviceReport{Build: localnode.Version(), System: systemReleases(), Result: "passed", Report: report}
	if err != nil {
		r.Result = "interrupted"
	} else if r.failures() > 0 {
		r.Result = "failed"
	}
	encoded, errWrite := t.Encode(c, r)
	if !encoded {
		_, errWrite = io.WriteString(t.Out, r.markdown())
	}
	if err := errors.Join(err, errWrite); err != nil || r.failures() == 0 {
		return err
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("doctor: %d of %d checks failed", r.failures(), len(r.Checks))}
}

// machineChecks runs those checks of `meshctl doctor` that bear on a device and do not depend on a home directory.
func machineChecks(ctx context.Context, progress *fullProgress) (all []devicetest.Check) {
	h := &health{ctx: ctx}
	for _, check := range []struct {
		name string
		run  func() finding
	}{{"processor", cpuFeatures}, {"sandbox", h.confinement}, {"default device", h.gpu}} {
		progress.step(check.name, 0, 0, "starting")
		began := time.Now()
		f := check.run()
		all = append(all, devicetest.Check{
			Check: check.name, State: f.State, Found: devicetest.Redact(f.Found),
			Seconds: time.Since(began).Round(time.Millisecond).Seconds(),
		})
		progress.finished(all[len(all)-1])
	}
	return all
}

func systemReleases() string {
	var known []string
	for _, part := range [][2]string{
		{"Linux", "/proc/sys/kernel/osrelease"}, {"NVIDIA driver", "/sys/module/nvidia/version"},
	} {
		if release, err := os.ReadFile(part[1]); err == nil {
			known = append(known, part[0]+" "+strings.TrimSpace(string(release)))
		}
	}
	return devicetest.Redact(strings.Join(known, ", "))
}

// progressEvery is the interval between lines of progress where there is no terminal, as in a notebook.
const progressEvery = 15 * time.Second

// fullProgress shows a bar on a terminal, and otherwise prints a line from time to time.
type fullProgress struct {
	screen  *term.Screen
	printed time.Time
}

func (p *fullProgress) step(check string, done, total uint64, text string) {
	if total > 0 {
		text = fmt.Sprintf("%s (%d of %d)", text, done, total)
	}
	if !p.screen.Off {
		p.screen.At("doctor", done, total, check+": "+text)
	} else if time.Since(p.printed) >= progressEvery {
		p.printed = time.Now()
		p.screen.T.State("running", check+": "+text)
	}
}

func (p *fullProgress) finished(c devicetest.Check) {
	p.printed = time.Now()
	text := c.Check + ": " + oneLine(c.Found)
	if p.screen.Off {
		p.screen.T.State(c.State, text)
	} else {
		p.screen.Say(c.State, text)
	}
}

func (r deviceReport) failures() (n int) {
	for _, c := range r.Checks {
		if c.State == devicetest.Fail {
			n++
		}
	}
	return n
}

func (r deviceReport) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "## Device report: %s\n\n", r.Result)
	for _, item := range r.summary() {
		fmt.Fprintf(&b, "- %s\n", markdownCell(item))
	}
	fmt.Fprintln(&b, "\n| Check | Verdict | Seconds | Detail |\n|---|---|--:|---|")
	for _, c := range r.Checks {
		fmt.Fprintf(&b, "| %s | %s | %.0f | %s |\n", c.Check, c.State, c.Seconds, markdownCell(c.Found))
	}
	head := "\n| Failed kernel | Failed cases | First case | Error |\n|---|--:|---|---|\n"
	for _, v := range r.Conformance {
		if v.Failed > 0 {
			fmt.Fprintf(&b, "%s| `%s` | %d of %d | %s | %s |\n",
				head, v.Kernel, v.Failed, v.Cases, markdownCell(v.Case), markdownCell(v.Why))
			head = ""
		}
	}
	writeKernelTables(&b, r.Report.Report)
	return b.String()
}

// summary returns the lines at the top of the report.
func (r deviceReport) summary() []string {
	commit := "commit " + r.Build.Commit
	if r.Build.Commit == "" {
		commit = "commit unknown"
	} else if r.Build.Modified {
		commit += " with changes"
	}
	lines := []string{fmt.Sprintf("meshctl: %s, %s, %s", r.Build.Version, commit, r.Build.Platform)}
	if r.System != "" {
		lines = append(lines, "System: "+r.System)
	}
	switch {
	case r.Hardware == "":
		lines = append(lines, "Device: not opened")
	case r.Simulated || r.Backend == "cpu":
		lines = append(lines, "Device: "+r.Hardware+" (not a GPU)")
	default:
		lines = append(lines, "Device: "+r.Hardware)
	}
	if r.Short {
		lines = append(lines, "Form: short, with a sample of the cases and no benchmarks")
	}
	if len(r.MissingLayers) > 0 {
		lines = append(lines, "The device's workers ran without: "+strings.Join(r.MissingLayers, ", "))
	}
	if r.FirstDiffering == "" {
		return append(lines, "First differing kernel: none found")
	}
	return append(lines, "First differing kernel: `"+r.FirstDiffering+"`")
}
