package cmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox/frame"
)

const (
	// benchTime is the default duration of `meshctl bench`. It keeps the whole command under 20 s even on a slow or
	// busy machine.
	benchTime = 10 * time.Second
	// startupBenchTime is the duration of the benchmark that a node runs before it first offers its device.
	startupBenchTime = 4 * time.Second
)

func (t commands) benchCommand() *cli.Command {
	return &cli.Command{
		Name: "bench", Usage: "Benchmark this machine's device and save the speed that the node advertises",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:  "device",
				Usage: "`DEVICE` to benchmark: auto, cpu, cuda:N, opencl:N or sim:MODEL",
				Value: "auto",
			},
			&cli.DurationFlag{
				Name:  "time",
				Usage: "Approximate `DURATION` of the benchmark, at most 15s",
				Value: benchTime,
			},
			&cli.BoolFlag{Name: "dry-run", Usage: "Print the result without saving it"},
			&cli.BoolFlag{
				Name:  "report",
				Usage: "Compare the kernels with cuBLAS and the memory bandwidth, as Markdown for a bug report",
			},
		},
		Description: "meshctl bench\nmeshctl bench -o json\nmeshctl bench --report",
		Action:      term.NoOperands(t.bench),
	}
}

// A benchView is the printed form of a benchmark result. Signed is the signed result that the node publishes.
type benchView struct {
	Node      record.NodeID `json:"node"`
	Simulated bool          `json:"simulated,omitempty"`
	Speed     uint32        `json:"speed_permille"`
	record.Bench
	Signed []byte `json:"signed"`
}

// A benchRow is one row of the result table.
type benchRow struct{ name, rate, share string }

func (t commands) bench(c *cli.Context) error {
	device, limit := c.String("device"), c.Duration("time")
	if err := checkDevice(device); err != nil {
		return err
	}
	if limit < time.Millisecond || limit > 15*time.Second {
		return term.Usage("", "bench: --time: %v: must be between 1ms and 15s", limit)
	}
	handover.Report(c.Context, "bench", device, limit)
	t.noteCPU(c.Context, device)
	if c.Bool("report") {
		return t.benchReport(c, device, limit)
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	base, params, err := benchDir(c.Context, dir)
	if err != nil {
		return err
	}
	key, err := identity.Open(localnode.NodeKeyFile(dir))
	if err != nil {
		return err
	}
	if pid := localnode.LockPID(base); pid > 0 {
		t.Hint("bench", fmt.Sprintf("the node is running (process %d) and may slow down the benchmark", pid))
	}
	b, simulated, err := t.measure(c.Context, key, device, limit)
	if err != nil {
		return err
	}
	v := benchView{Node: key.ID(), Simulated: simulated, Speed: b.Value.Speed(params), Bench: b.Value, Signed: b.Raw()}
	if !simulated && !c.Bool("dry-run") {
		if err := os.MkdirAll(base, 0o700); err != nil {
			return err
		}
		if err := provider.StoreBench(filepath.Join(base, node.BenchFile), b); err != nil {
			return err
		}
	}
	return t.printBench(c, v, params)
}

// benchDir returns the directory in which the node stores its benchmark result, and the mesh parameters that define
// the reference GPU. If the home directory has no mesh file, the parameters are the defaults.
func benchDir(ctx context.Context, dir string) (string, record.Params, error) {
	h := health{ctx: ctx, home: dir}
	m, base, err := h.meshAndDir()
	if errors.Is(err, fs.ErrNotExist) {
		return base, record.DefaultParams(), nil
	}
	return base, m.Value.Params, err
}

// measure runs the benchmark in a worker process and shows a progress bar. It also reports whether the device is
// simulated.
func (t commands) measure(
	ctx context.Context, key identity.Key, device string, limit time.Duration,
) (record.Signed[record.Bench], bool, error) {
	pool, closePool := openDevicePool(device)
	defer closePool()
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	b, err := provider.Measure(ctx, pool, key, limit, func(m frame.Measured) {
		scr.At("bench", uint64(m.Done), uint64(m.Total), m.Name)
	})
	return b, b.Value.Backend == "simulated", err
}

func (t commands) printBench(c *cli.Context, v benchView, p record.Params) error {
	if done, err := t.Encode(c, v); done {
		return err
	}
	if c.String("output") == "name" {
		_, err := fmt.Fprintln(t.Out, v.Speed)
		return err
	}
	of := func(n, all uint64) string { return fmt.Sprintf("%d ‰", record.MulDiv(n, 1000, all)) }
	b := v.Bench
	err := term.List(t.Terminal, c, []benchRow{
		{"matmul, float32", fmt.Sprintf("%.1f GFLOP/s", float64(b.FLOPS)/1e9), of(b.FLOPS, p.FLOPS)},
		{"device memory read", humanize.Size(b.Bandwidth) + "/s", of(b.Bandwidth, p.Bandwidth)},
		{"decode, 1.1B model at 8 bits", fmt.Sprintf("%.1f tokens/s", float64(b.Tokens)/1000), ""},
		{"host to device", humanize.Size(b.Write) + "/s", ""},
		{"device to host", humanize.Size(b.Read) + "/s", ""},
		{"advertised speed", "", fmt.Sprintf("%d ‰", v.Speed)},
	}, []term.Column[benchRow]{
		{Head: "measured", Cell: func(f benchRow) string { return f.name }},
		{Head: "rate", Cell: func(f benchRow) string { return f.rate }},
		{Head: "vs reference GPU", Cell: func(f benchRow) string { return f.share }},
	})
	fmt.Fprintf(t.Err, "%s, measured in %s\n", term.Clean(b.Hardware), humanize.Span(b.Took))
	if v.Simulated {
		fmt.Fprintf(t.Err,
			"%s is simulated: these figures are the CPU's, and the node advertises the simulated model's nominal speed\n",
			term.Clean(b.Model))
	}
	return err
}
