package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

const (
	// benchTime is how long a measurement that was asked for takes, about: under 20 s in
	// all, on a machine that is slow or busy too.
	benchTime = 10 * time.Second
	// gaugeTime is the same where a node measures for itself, before it first sells.
	gaugeTime = 4 * time.Second
)

func (t commands) benchCommand() *cli.Command {
	return &cli.Command{
		Name: "bench", Usage: "measure how fast this machine's device is, for the node's adverts",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "device", Usage: "measure `DEVICE`, as node run takes it", Value: "auto"},
			&cli.DurationFlag{Name: "time", Usage: "take about `DURATION`, at most 15s", Value: benchTime},
			&cli.BoolFlag{Name: "dry-run", Usage: "keep nothing: adverts stay as they are"},
		},
		Description: "meshctl bench\nmeshctl bench -o json",
		Action:      term.NoOperands(t.bench),
	}
}

// A benchView is a measurement as it is printed. Signed is what adverts carry.
type benchView struct {
	Node      record.NodeID `json:"node"`
	Simulated bool          `json:"simulated,omitempty"`
	Speed     uint32        `json:"speed_permille"`
	record.Bench
	Signed []byte `json:"signed"`
}

// A figure is one line of the table.
type figure struct{ name, rate, share string }

func (t commands) bench(c *cli.Context) error {
	device, limit := c.String("device"), c.Duration("time")
	if err := checkDevice(device); err != nil {
		return err
	}
	if limit < time.Millisecond || limit > 15*time.Second {
		return term.Usage("", "bench: --time: %v: want between 1ms and 15s", limit)
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	base, params, err := benchPlace(c.Context, dir)
	if err != nil {
		return err
	}
	key, err := identity.Open(localnode.NodeKeyFile(dir))
	if err != nil {
		return err
	}
	if pid := localnode.LockPID(base); pid > 0 {
		t.Hint("bench", fmt.Sprintf("this home's node runs, as process %d: what it does slows this down", pid))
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

// benchPlace is the folder where the node of a home keeps its bench, and what the home's
// mesh measures by; a home that has none yet will have a mesh of its own.
func benchPlace(ctx context.Context, dir string) (string, record.Params, error) {
	h := health{ctx: ctx, home: dir}
	m, base, err := h.which()
	if errors.Is(err, fs.ErrNotExist) {
		return base, record.DefaultParams(), nil
	}
	return base, m.Value.Params, err
}

// measure draws a bar while a worker measures, and says whether the device is simulated.
func (t commands) measure(ctx context.Context, key identity.Key, device string, limit time.Duration) (record.Signed[record.Bench], bool, error) {
	pool := sandbox.NewPool(sandbox.Config{Log: slog.New(slog.DiscardHandler), Device: device})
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
	err := term.List(t.Terminal, c, []figure{
		{"products, binary32", fmt.Sprintf("%.1f GFLOP/s", float64(b.FLOPS)/1e9), of(b.FLOPS, p.FLOPS)},
		{"device memory, read", humanize.Size(b.Bandwidth) + "/s", of(b.Bandwidth, p.Bandwidth)},
		{"tokens, 1.1e9 weights in 8 bits", fmt.Sprintf("%.1f tokens/s", float64(b.Tokens)/1000), ""},
		{"host to device", humanize.Size(b.Write) + "/s", ""},
		{"device to host", humanize.Size(b.Read) + "/s", ""},
		{"speed in adverts", "", fmt.Sprintf("%d ‰", v.Speed)},
	}, []term.Column[figure]{
		{Head: "measured", Cell: func(f figure) string { return f.name }},
		{Head: "rate", Cell: func(f figure) string { return f.rate }},
		{Head: "of the reference GPU", Cell: func(f figure) string { return f.share }},
	})
	fmt.Fprintf(t.Err, "%s, in %s\n", term.Clean(b.Hardware), humanize.Span(b.Took))
	if v.Simulated {
		fmt.Fprintf(t.Err, "%s is simulated: these figures are the processor's, and its adverts name the model's own speed\n", term.Clean(b.Model))
	}
	return err
}
