package cmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/kernel"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox/frame"
)

// A kernelReport is the output of `meshctl bench --report`.
type kernelReport struct {
	Build    localnode.BuildInfo `json:"build"`
	Hardware string              `json:"hardware"`
	Exact    bool                `json:"exact"`
	kernel.Report
}

// reportKernels tests a device, and tries all of its fast kernels. With a limit above zero, it also measures ratios.
func reportKernels(
	ctx context.Context, device string, limit time.Duration, progress func(frame.Measured),
) (kernelReport, error) {
	pool, closePool := openDevicePool(device)
	defer closePool()
	r, hardware, err := provider.SelfTest(ctx, pool.Devices()[0], true, limit, progress)
	return kernelReport{localnode.Version(), hardware, r.Inexact == "", r}, err
}

func (t commands) benchReport(c *cli.Context, device string, limit time.Duration) error {
	screen := term.NewScreen(t.Terminal)
	r, err := reportKernels(c.Context, device, limit, func(m frame.Measured) {
		screen.At("bench", uint64(m.Done), uint64(m.Total), m.Name)
	})
	screen.Close()
	if err != nil {
		return err
	}
	if done, err := t.Encode(c, r); done {
		return err
	}
	_, err = io.WriteString(t.Out, r.markdown())
	return err
}

func (r kernelReport) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "- meshctl: %s %.12s, %s\n- Device: %s\n- Self-test: %s\n", r.Build.Version, r.Build.Commit,
		r.Build.Platform, markdownCell(r.Hardware), markdownCell(r.exactness()))
	writeKernelTables(&b, r.Report)
	return b.String()
}

// oneLine joins the lines of a text, such as those of several errors.
func oneLine(s string) string { return strings.ReplaceAll(s, "\n", "; ") }

func markdownCell(s string) string { return strings.ReplaceAll(term.Clean(oneLine(s)), "|", `\|`) }

// writeKernelTables writes a report's ratios, skipped workloads and choices as Markdown tables.
func writeKernelTables(w io.Writer, r kernel.Report) {
	if len(r.Ratios) > 0 {
		fmt.Fprintln(w, "\n| Kernel | Speed | Baseline | Ratio |\n|---|--:|---|--:|")
	}
	for _, x := range r.Ratios {
		rate := func(n uint64) string { return fmt.Sprintf("%.1f G%s/s", float64(n)/1e9, x.Unit) }
		baseline, ratio := x.BaselineName+": not available", ""
		if x.Baseline > 0 {
			baseline = x.BaselineName + ": " + rate(x.Baseline)
			ratio = fmt.Sprintf("%.2f", float64(x.Speed)/float64(x.Baseline))
		}
		fmt.Fprintf(w, "| %s | %s | %s | %s |\n", x.Name, rate(x.Speed), baseline, ratio)
	}
	if len(r.Skipped) > 0 {
		fmt.Fprintln(w, "\n| Skipped workload | Reason |\n|---|---|")
	}
	for _, s := range r.Skipped {
		fmt.Fprintf(w, "| %s | %s |\n", s.Name, markdownCell(s.Reason))
	}
	if len(r.Choices) > 0 {
		fmt.Fprintln(w, "\n| Fast kernel | Speedup | Used |\n|---|--:|---|")
	}
	for _, c := range r.Choices {
		speedup, used := "", "yes"
		if c.Speedup > 0 {
			speedup = fmt.Sprintf("%.2f", c.Speedup)
		}
		if !c.Used {
			used = "no: " + markdownCell(c.Reason)
		}
		fmt.Fprintf(w, "| `%s` | %s | %s |\n", c.Name, speedup, used)
	}
}

func (r kernelReport) exactness() string {
	if r.Exact {
		return "exact"
	}
	return r.Inexact
}

// fastKernels summarizes the choices: for each kernel in use, how many of its variants are.
func (r kernelReport) fastKernels() string {
	var names, list []string
	used, all := map[string]int{}, map[string]int{}
	for _, c := range r.Choices {
		name, _, _ := strings.Cut(c.Name, "__")
		all[name]++
		if c.Used {
			used[name]++
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if all[name] > 1 {
			name = fmt.Sprintf("%s (%d of %d)", name, used[name], all[name])
		}
		list = append(list, name)
	}
	if len(list) == 0 {
		return "none"
	}
	return strings.Join(list, ", ")
}

// kernels is the doctor's check of the device that a node would sell first.
func (h *health) kernels() finding {
	const remedy = "report this as a bug, with the output of meshctl doctor --full"
	r, err := reportKernels(h.ctx, "auto", 0, nil)
	if err != nil {
		return warn("", "unknown: %v", err)
	}
	found := r.exactness()
	if len(r.Choices) > 0 {
		found += "; fast kernels: " + r.fastKernels()
	}
	if i := slices.IndexFunc(r.Choices, func(c kernel.Choice) bool { return c.Wrong }); i >= 0 {
		return warn(remedy, "%s; %s is not used, because %s", found, r.Choices[i].Name, r.Choices[i].Reason)
	}
	if !r.Exact {
		return warn(remedy, "%s", found)
	}
	return ok("%s", found)
}
