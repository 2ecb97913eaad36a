package cmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/cpu"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func (t commands) doctorCommand() *cli.Command {
	return &cli.Command{
		Name: "doctor", Usage: "Check that this machine has what meshctl needs",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "join",
				Usage: "Test the connection to a mesh without joining it, given an `INVITE` or ADDR#MESHID"},
			&cli.BoolFlag{Name: "full",
				Usage: "Test one device with every kind of work, and print a Markdown report to publish"},
			&cli.StringFlag{Name: "device", Value: "auto",
				Usage: "`DEVICE` that --full tests: auto, cpu, cuda:N, opencl:N or sim:MODEL"},
			&cli.BoolFlag{Name: "short", Usage: "Make --full run a sample of each test, and no benchmarks"},
		},
		Description: "meshctl doctor\nmeshctl doctor --full > report.md\n" +
			"meshctl doctor --join 192.0.2.7:7117#MESHID\nmeshctl doctor -o json",
		Action: term.NoOperands(t.doctor),
	}
}

// A finding is the result of one `meshctl doctor` check, with a suggested fix.
type finding struct {
	Check  string `json:"check"`
	State  string `json:"state"` // result of the check: "ok", "warn" or "fail"
	Found  string `json:"found"`
	Remedy string `json:"remedy,omitempty"`
}

func ok(format string, a ...any) finding {
	return finding{State: "ok", Found: fmt.Sprintf(format, a...)}
}

func warn(remedy, format string, a ...any) finding {
	return finding{State: "warn", Found: fmt.Sprintf(format, a...), Remedy: remedy}
}

func fail(remedy, format string, a ...any) finding {
	return finding{State: "fail", Found: fmt.Sprintf(format, a...), Remedy: remedy}
}

func (t commands) doctor(c *cli.Context) error {
	if c.Bool("full") {
		return t.doctorFull(c)
	}
	if c.IsSet("device") || c.IsSet("short") {
		return term.Usage("meshctl doctor --full", "doctor: --device and --short apply only to --full")
	}
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	t.Hint("doctor", "checking this machine")
	rows := runChecks(health{ctx: c.Context, home: dir, join: c.String("join")})
	if err := term.List(t.Terminal, c, rows, findingColumns()); err != nil {
		return err
	}
	if c.String("output") == "table" {
		printRemedies(t.Out, rows)
	}
	return checksError(rows)
}

// runChecks runs every `meshctl doctor` check on this machine and on the home directory.
func runChecks(h health) (rows []finding) {
	for _, check := range []struct {
		name string
		run  func() finding
	}{
		{"go", h.goTool}, {"processor", cpuFeatures}, {"gpu", h.gpu}, {"kernels", h.kernels}, {"speed", h.speed},
		{"home", h.homeDir}, {"key", h.key}, {"disk", h.disk},
		{"ledger", h.ledger}, {"udp", udp}, {"udp buffers", udpBuffers}, {"worker", h.worker}, {"walls", h.confinement},
		{"clock", h.clock}, {"mesh", h.mesh}, {"presence", h.presence},
	} {
		f := check.run()
		f.Check = check.name
		rows = append(rows, f)
		if f.Check == "gpu" {
			rows = append(rows, h.gpus...)
		}
	}
	return rows
}

func findingColumns() []term.Column[finding] {
	return []term.Column[finding]{
		{Head: "check", Cell: func(f finding) string { return f.Check }},
		{Head: "state", Cell: func(f finding) string { return f.State }},
		{Head: "detail", Cell: func(f finding) string { return f.Found }},
		{Head: "fix", Cell: func(f finding) string { return f.Remedy }, Wide: true},
	}
}

// printRemedies lists the fixes below the table, where a command stays on one line and can be copied.
func printRemedies(w io.Writer, rows []finding) {
	separator := "\n"
	for _, f := range rows {
		if f.Remedy != "" {
			fmt.Fprintf(w, "%sfix %s: %s\n", separator, f.Check, term.Clean(f.Remedy))
			separator = ""
		}
	}
}

// checksError returns an error if any check failed.
func checksError(rows []finding) error {
	bad := 0
	for _, f := range rows {
		if f.State == "fail" {
			bad++
		}
	}
	if bad == 0 {
		return nil
	}
	return &term.Refusal{Status: 1, Text: fmt.Sprintf("doctor: %d of %d checks failed", bad, len(rows))}
}

// The health type holds the inputs and cached results that the `meshctl doctor` checks share.
type health struct {
	ctx    context.Context
	home   string
	join   string    // value of --join (ADDR#MESHID): a mesh to test instead of the one already joined
	gpus   []finding // one for each GPU of a machine that has several
	probed bool
	layers []string // sandbox isolation layers that are unavailable
	err    error    // error from starting a worker
}

func (h *health) goTool() finding {
	out, err := exec.CommandContext(h.ctx, "go", "env", "GOVERSION").Output()
	if err != nil {
		return warn("install Go, or submit .wasm files",
			"Go not found, so source directories cannot be built (%v)", err)
	}
	return ok("%s is available to build source directories", strings.TrimSpace(string(out)))
}

func cpuFeatures() finding {
	var has []string
	for _, f := range []struct {
		name string
		has  bool
	}{
		{"AVX2", cpu.X86.HasAVX2}, {"FMA", cpu.X86.HasFMA}, {"AVX-512", cpu.X86.HasAVX512F},
		{"NEON", cpu.ARM64.HasASIMD},
	} {
		if f.has {
			has = append(has, f.name)
		}
	}
	return ok("%d CPUs %s with %s", runtime.NumCPU(), runtime.GOARCH, strings.Join(has, ", "))
}

// speed reports the benchmark result that the node will advertise.
func (h *health) speed() finding {
	const next = "meshctl bench"
	b, params, err := h.bench()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ok("not benchmarked yet, so the node ranks as the slowest; "+
			"node run benchmarks it when it first joins a mesh, or run %s",
			next)
	case err != nil:
		return warn(next, "the saved benchmark is unusable: %v", err)
	}
	return ok("%s ‰ of the reference GPU, measured %s on %s",
		fmt.Sprint(b.Value.Speed(params)), b.Value.At.Time().Format(time.DateOnly), b.Value.Hardware)
}

// bench returns the saved benchmark and the mesh parameters that define the reference GPU.
func (h *health) bench() (b record.Signed[record.Bench], p record.Params, err error) {
	base, p, err := benchDir(h.ctx, h.home)
	if err != nil {
		return b, p, err
	}
	raw, err := os.ReadFile(filepath.Join(base, node.BenchFile))
	if err == nil {
		b, err = record.Open[record.Bench](raw)
	}
	return b, p, err
}

func (h *health) homeDir() finding {
	f, err := os.CreateTemp(h.home, ".doctor-*")
	if err != nil {
		return fail("make it writable, or choose another directory with --home", "%v", term.PlainError(err))
	}
	f.Close()
	os.Remove(f.Name())
	i, err := os.Stat(h.home)
	if err != nil {
		return fail("choose another directory with --home", "%v", term.PlainError(err))
	}
	if i.Mode().Perm()&0o077 != 0 && runtime.GOOS != "windows" {
		return warn("chmod 700 "+term.ShellWord(h.home),
			"%s is accessible to other users (mode %04o)", h.home, i.Mode().Perm())
	}
	return ok("%s", h.home)
}

func (h *health) key() finding {
	var found []string
	for _, path := range []string{localnode.KeyFile(h.home), localnode.NodeKeyFile(h.home)} {
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		k, err := identity.Open(path)
		switch {
		case errors.Is(err, identity.ErrReadable):
			return fail("chmod 600 "+term.ShellWord(path), "%s is readable by other users", path)
		case err != nil:
			return fail("restore it from a backup", "%v", err)
		}
		found = append(found, filepath.Base(path)+" "+k.ID().Short())
	}
	if len(found) == 0 {
		return ok("none yet; keys are created on first use")
	}
	return ok("%s", strings.Join(found, ", "))
}

func (h *health) disk() finding {
	free, err := blob.FreeSpace(h.home)
	switch {
	case err != nil:
		return warn("", "free space is unknown: %v", err)
	case free < 64<<20:
		return fail("free up disk space", "%s free: the ledger stops accepting entries below 67.1 MB",
			humanize.Size(free))
	case free < 2<<30:
		return warn("free up disk space", "%s free", humanize.Size(free))
	}
	return ok("%s free", humanize.Size(free))
}

// ledger opens the ledger read-only, which is possible only while no node is running.
func (h *health) ledger() finding {
	m, base, err := h.meshAndDir()
	if errors.Is(err, fs.ErrNotExist) {
		return ok("none yet")
	}
	if err != nil {
		return fail("restore it from a backup, or join the mesh again", "%v", err)
	}
	l, err := ledger.OpenReadOnly(filepath.Join(base, "ledger"), m, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	switch {
	case errors.Is(err, ledger.ErrNotFound):
		return ok("no local copy")
	case errors.Is(err, ledger.ErrLocked):
		return ok("in use by process %d", localnode.LockPID(base))
	case err != nil:
		return fail("restore "+base+" from a backup, or move it aside", "%v", err)
	}
	defer l.Close()
	return ok("%d entries; verify them with meshctl ledger verify", l.Head().Size)
}

// meshAndDir returns the mesh file stored in the home directory, and the path of the local node's data directory.
func (h *health) meshAndDir() (localnode.SignedMesh, string, error) {
	m, joined, err := localnode.JoinedMesh(h.home)
	if err != nil || joined {
		return m, localnode.NodeBase(h.home), err
	}
	m, err = localnode.ReadMesh(localnode.EmbeddedFile(h.home))
	return m, localnode.EmbeddedBase(h.home), err
}

func udp() finding {
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return fail("allow UDP on loopback", "%v", err)
	}
	defer pc.Close()
	if err := pc.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return fail("allow UDP on loopback", "%v", err)
	}
	var b [8]byte
	_, err = pc.WriteTo([]byte("idlemesh"), pc.LocalAddr())
	if err == nil {
		_, _, err = pc.ReadFrom(b[:])
	}
	if err != nil || string(b[:]) != "idlemesh" {
		return fail("allow UDP on loopback: a firewall may drop it", "no packet was received: %v", err)
	}
	return ok("UDP works on loopback")
}

// worker checks that a sandbox worker, the subprocess that runs Wasm modules, can start.
func (h *health) worker() finding {
	if err := h.probe(); err != nil {
		return fail("run meshctl from a directory that allows execution", "%v", err)
	}
	return ok("starts")
}

func (h *health) confinement() finding {
	switch err := h.probe(); {
	case err != nil:
		return warn("", "unknown: could not start a worker")
	case len(h.layers) > 0:
		return warn(confinementRemedy(), "missing sandbox isolation layers: %s", strings.Join(h.layers, ", "))
	}
	return ok("all sandbox isolation layers are available")
}

func (h *health) probe() error {
	if h.probed {
		return h.err
	}
	h.probed = true
	ctx, cancel := context.WithTimeout(h.ctx, 30*time.Second)
	pool := sandbox.NewPool(sandbox.Config{Log: slog.New(slog.DiscardHandler), Device: "cpu"})
	done := make(chan error, 1)
	go func() { done <- pool.Run(ctx) }()
	hello, err := pool.Probe(ctx)
	cancel()
	h.layers, h.err = hello.Layers, errors.Join(err, <-done)
	return h.err
}

// clock compares this machine's clock with the ledger's clock, on which all deadlines are based.
func (h *health) clock() finding {
	now := time.Now()
	if now.Year() < 2025 || now.Year() > 2100 {
		return fail(setClock, "%s", now.Format(time.RFC3339))
	}
	m, joined, err := localnode.JoinedMesh(h.home)
	if err != nil || !joined {
		return ok("%s; the local ledger uses the same clock", now.UTC().Format(time.RFC3339))
	}
	key, err := identity.Open(localnode.KeyFile(h.home))
	if err != nil {
		return warn("", "%s; cannot compare with ledger time: %v", now.UTC().Format(time.RFC3339), err)
	}
	var f finding
	err = localnode.User{Home: h.home, Key: key}.Joined(h.ctx, m, func(ctx context.Context, cl *client.Client) error {
		before := time.Now()
		s, err := cl.Status(ctx, m.Value.Keepers[0].Key.ID())
		if err == nil {
			f = compareClock(before, time.Now(), s.Ledger)
		}
		return err
	})
	if err != nil {
		return warn("start a keeper, or check the network",
			"%s; no keeper responded, so it cannot be compared with ledger time: %v",
			now.UTC().Format(time.RFC3339), err)
	}
	return f
}

const (
	setClock = "set this machine's clock and enable NTP: timedatectl set-ntp true on Linux, w32tm /resync on Windows"
	// maxClockSkew is the largest clock difference that keepers (ledger replicas) tolerate. The other keepers reject
	// a keeper whose clock differs by more.
	maxClockSkew = 30 * time.Second
)

// compareClock estimates how far the local clock is from the ledger's clock. The two local times are taken just
// before and just after the request that fetched the ledger's time.
func compareClock(before, after time.Time, ledger record.Millis) finding {
	if ledger == 0 {
		return warn("update the keeper", "%s; the keeper does not report ledger time", after.UTC().Format(time.RFC3339))
	}
	off, direction := before.Add(after.Sub(before)/2).Sub(ledger.Time()), "ahead of"
	if off < 0 {
		off, direction = -off, "behind"
	}
	margin := after.Sub(before) / 2
	text := fmt.Sprintf("%s; %.1f s %s ledger time (±%.1f s)",
		after.UTC().Format(time.RFC3339), off.Seconds(), direction, margin.Seconds())
	switch {
	case off-margin > maxClockSkew:
		return fail(setClock+"; jobs may expire before they begin", "%s", text)
	case off-margin > maxClockSkew/6:
		return warn(setClock, "%s", text)
	}
	return ok("%s", text)
}

func (h *health) mesh() finding {
	if h.join != "" {
		return tryJoin(h.ctx, h.join)
	}
	m, joined, err := localnode.JoinedMesh(h.home)
	switch {
	case err != nil:
		return fail("", "%v", err)
	case !joined:
		return ok("none joined; running in single-node mode")
	}
	key, err := identity.Open(localnode.KeyFile(h.home))
	if err != nil {
		return fail("", "%v", err)
	}
	var f finding
	begin := time.Now()
	err = localnode.User{Home: h.home, Key: key}.Joined(h.ctx, m, func(_ context.Context, cl *client.Client) error {
		f = pathFinding(m.Value.Name+": gateway", cl.Path(), time.Since(begin))
		return nil
	})
	if err != nil {
		return fail("start a gateway and open its port for UDP and TCP; behind a proxy, set HTTPS_PROXY", "%v", err)
	}
	return f
}

// pathFinding reports a working connection, with a warning if it does not use UDP.
func pathFinding(who string, p wire.Path, took time.Duration) finding {
	found := fmt.Sprintf("%s %s responded in %d ms via %s",
		who, p.Node.Short(), took.Milliseconds(), localnode.PathText(p))
	if p.Way != "udp" {
		return warn("allow UDP through the firewalls on both sides for faster transfers", "%s", found)
	}
	return ok("%s", found)
}

// tryJoin tests the connection that `meshctl mesh join` would make, but saves nothing.
func tryJoin(ctx context.Context, where string) finding {
	addr, id, err := localnode.ParseJoin(where)
	if err != nil {
		return fail("ask the mesh's operator for the join field of meshctl mesh show", "%v", err)
	}
	key, err := identity.New()
	if err != nil {
		return fail("", "%v", err)
	}
	begin := time.Now()
	m, p, err := client.Config{Proxy: http.ProxyFromEnvironment}.Join(ctx, key, addr, id)
	if err != nil {
		remote := &wire.Error{}
		errors.As(err, &remote)
		return fail(remote.Next, "%v", err)
	}
	return pathFinding(m.Value.Name+": node", p, time.Since(begin))
}
