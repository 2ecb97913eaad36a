package cli

import (
	"context"
	"errors"
	"fmt"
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

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/gpu/nvml"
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
		Name: "doctor", Usage: "check what meshctl needs on this machine",
		Flags:       []cli.Flag{&cli.StringFlag{Name: "join", Usage: "test the way to the mesh at `ADDR#MESHID`, without joining it"}},
		Description: "meshctl doctor\nmeshctl doctor --join 192.0.2.7:7117#MESHID\nmeshctl doctor -o json",
		Action:      term.NoOperands(t.doctor),
	}
}

// A finding is what one check found, and what helps.
type finding struct {
	Check  string `json:"check"`
	State  string `json:"state"` // ok, warn, fail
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
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	t.Hint("doctor", "checking this machine")
	rows := examine(health{ctx: c.Context, home: dir, join: c.String("join")})
	if err := term.List(t.Terminal, c, rows, findingColumns()); err != nil {
		return err
	}
	return verdictOf(rows)
}

// examine runs every check of a home and its machine.
func examine(h health) (rows []finding) {
	for _, check := range []struct {
		name string
		run  func() finding
	}{
		{"go", h.goTool}, {"processor", processor}, {"gpu", h.gpu}, {"speed", h.speed}, {"home", h.folder}, {"key", h.key}, {"disk", h.disk},
		{"ledger", h.ledger}, {"udp", udp}, {"udp buffers", buffers}, {"worker", h.worker}, {"walls", h.walls}, {"clock", h.clock}, {"mesh", h.mesh},
	} {
		f := check.run()
		f.Check = check.name
		rows = append(rows, f)
	}
	return rows
}

func findingColumns() []term.Column[finding] {
	return []term.Column[finding]{
		{Head: "check", Cell: func(f finding) string { return f.Check }},
		{Head: "state", Cell: func(f finding) string { return f.State }},
		{Head: "found", Cell: func(f finding) string { return f.Found }},
		{Head: "remedy", Cell: func(f finding) string { return f.Remedy }},
	}
}

// verdictOf is an error where a check has failed.
func verdictOf(rows []finding) error {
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

// health is what the checks look at.
type health struct {
	ctx    context.Context
	home   string
	join   string // the mesh to look at in place of the home's
	probed bool
	layers []string // walls that the worker misses
	err    error    // of the worker's start
}

func (h *health) goTool() finding {
	out, err := exec.CommandContext(h.ctx, "go", "env", "GOVERSION").Output()
	if err != nil {
		return warn("install Go, or submit .wasm files", "no Go: folders cannot be built (%v)", err)
	}
	return ok("%s builds folders", strings.TrimSpace(string(out)))
}

func processor() finding {
	var has []string
	for _, f := range []struct {
		name string
		has  bool
	}{{"AVX2", cpu.X86.HasAVX2}, {"FMA", cpu.X86.HasFMA}, {"AVX-512", cpu.X86.HasAVX512F}, {"NEON", cpu.ARM64.HasASIMD}} {
		if f.has {
			has = append(has, f.name)
		}
	}
	return ok("%d CPUs %s with %s", runtime.NumCPU(), runtime.GOARCH, strings.Join(has, ", "))
}

// gpu says where kernels will run, and why not on something better: in the words of the
// backends themselves, and of the cards' sensors.
func (h *health) gpu() finding {
	paths, err := localnode.Paths(h.ctx)
	if err != nil {
		return warn("", "unknown: no worker (%v)", err)
	}
	used, others := "none", ""
	for _, p := range paths {
		switch {
		case !p.Opens:
			others += fmt.Sprintf("; not %s: %s", p.Device, p.Why)
		case used == "none":
			used = fmt.Sprintf("kernels run on %s, %s", p.Device, p.Why)
		}
	}
	used += others + "; sim:MODEL devices are simulated"
	switch found, err := localnode.Cards(); {
	case !strings.HasPrefix(used, "kernels run on cuda") && localnode.CountCards() > 0:
		return warn("nvidia-smi must work; after a boot: sudo nvidia-modprobe -u -c 0", "this machine has an NVIDIA card, but %s", used)
	case errors.Is(err, nvml.ErrNoDriver):
		return ok("%s; no NVIDIA driver here", used)
	case err != nil:
		return warn("nvidia-smi tells more", "%s; NVIDIA's driver does not answer: %v", used, err)
	case len(found) == 0:
		return ok("%s; an NVIDIA driver without cards", used)
	default:
		return ok("%s; cards here: %s", used, strings.Join(found, "; "))
	}
}

// speed says what this home's node will be taken to be as fast as.
func (h *health) speed() finding {
	const next = "meshctl bench"
	b, params, err := h.bench()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ok("not measured yet: a node counts as the slowest until it is; node run measures when it first sells to a mesh, and so does %s", next)
	case err != nil:
		return warn(next, "the last bench is of no use: %v", err)
	}
	return ok("%s ‰ of the reference GPU, measured %s on %s", fmt.Sprint(b.Value.Speed(params)), b.Value.At.Time().Format(time.DateOnly), b.Value.Hardware)
}

// bench is what was measured last, and what the mesh measures by.
func (h *health) bench() (b record.Signed[record.Bench], p record.Params, err error) {
	base, p, err := benchPlace(h.ctx, h.home)
	if err != nil {
		return b, p, err
	}
	raw, err := os.ReadFile(filepath.Join(base, node.BenchFile))
	if err == nil {
		b, err = record.Open[record.Bench](raw)
	}
	return b, p, err
}

func (h *health) folder() finding {
	f, err := os.CreateTemp(h.home, ".doctor-*")
	if err != nil {
		return fail("make it writable, or choose another with --home", "%v", term.PlainError(err))
	}
	f.Close()
	os.Remove(f.Name())
	i, err := os.Stat(h.home)
	if err != nil {
		return fail("choose another with --home", "%v", term.PlainError(err))
	}
	if i.Mode().Perm()&0o077 != 0 && runtime.GOOS != "windows" {
		return warn("chmod 700 "+h.home, "%s is open to others (mode %04o)", h.home, i.Mode().Perm())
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
			return fail("chmod 600 "+path, "others may read %s", path)
		case err != nil:
			return fail("restore it from a backup", "%v", err)
		}
		found = append(found, filepath.Base(path)+" "+k.ID().Short())
	}
	if len(found) == 0 {
		return ok("none yet: the first command that needs one makes it")
	}
	return ok("%s", strings.Join(found, ", "))
}

func (h *health) disk() finding {
	free, err := blob.FreeSpace(h.home)
	switch {
	case err != nil:
		return warn("", "free space is unknown: %v", err)
	case free < 64<<20:
		return fail("make room", "%s free: the ledger takes no entries below 67.1 MB", humanize.Size(free))
	case free < 2<<30:
		return warn("make room", "%s free", humanize.Size(free))
	}
	return ok("%s free", humanize.Size(free))
}

// ledger opens the ledger for reading, which needs that no node runs.
func (h *health) ledger() finding {
	m, base, err := h.which()
	if errors.Is(err, fs.ErrNotExist) {
		return ok("none yet")
	}
	if err != nil {
		return fail("restore it from a backup, or join the mesh again", "%v", err)
	}
	l, err := ledger.OpenReadOnly(filepath.Join(base, "ledger"), m, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	switch {
	case errors.Is(err, ledger.ErrNotFound):
		return ok("none here")
	case errors.Is(err, ledger.ErrLocked):
		return ok("in use by process %d", localnode.LockPID(base))
	case err != nil:
		return fail("restore "+base+" from a backup, or move it away", "%v", err)
	}
	defer l.Close()
	return ok("%d entries; meshctl ledger verify checks each", l.Head().Size)
}

// which is the mesh of this home and where its node keeps its files.
func (h *health) which() (localnode.SignedMesh, string, error) {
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
		return fail("allow UDP on loopback: a firewall may drop it", "no packet came back: %v", err)
	}
	return ok("packets come back on loopback")
}

// worker starts the process that runs modules.
func (h *health) worker() finding {
	if err := h.probe(); err != nil {
		return fail("run meshctl from a folder that allows to execute it", "%v", err)
	}
	return ok("starts")
}

func (h *health) walls() finding {
	switch err := h.probe(); {
	case err != nil:
		return warn("", "unknown: no worker")
	case len(h.layers) > 0:
		return warn("a newer Linux kernel has them; the node's adverts say that they are missing", "missing around workers: %s", strings.Join(h.layers, ", "))
	}
	return ok("no layer is missing around workers")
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

// clock compares this machine's clock with the mesh's ledger, by which every deadline goes.
func (h *health) clock() finding {
	now := time.Now()
	if now.Year() < 2025 || now.Year() > 2100 {
		return fail(setClock, "%s", now.Format(time.RFC3339))
	}
	m, joined, err := localnode.JoinedMesh(h.home)
	if err != nil || !joined {
		return ok("%s; it is the clock of this home's own ledger too", now.UTC().Format(time.RFC3339))
	}
	key, err := identity.Open(localnode.KeyFile(h.home))
	if err != nil {
		return warn("", "%s; it cannot be compared: %v", now.UTC().Format(time.RFC3339), err)
	}
	var f finding
	err = localnode.User{Home: h.home, Key: key}.Joined(h.ctx, m, func(ctx context.Context, cl *client.Client) error {
		before := time.Now()
		s, err := cl.Status(ctx, m.Value.Keepers[0].Key.ID())
		if err == nil {
			f = compare(before, time.Now(), s.Ledger)
		}
		return err
	})
	if err != nil {
		return warn("start a keeper, or check the network", "%s; no keeper answers to compare it with: %v", now.UTC().Format(time.RFC3339), err)
	}
	return f
}

const (
	setClock = "set this machine's clock, and keep it set by NTP: timedatectl set-ntp true on Linux, w32tm /resync on Windows"
	// mostOff is how far a keeper's clock may be from others' before they refuse it.
	mostOff = 30 * time.Second
)

// compare says how far the clock is off that showed before when ledger time was asked for
// and after when it was told.
func compare(before, after time.Time, ledger record.Millis) finding {
	if ledger == 0 {
		return warn("update the keeper", "%s; the keeper does not tell the ledger's time", after.UTC().Format(time.RFC3339))
	}
	off, way := before.Add(after.Sub(before)/2).Sub(ledger.Time()), "ahead of"
	if off < 0 {
		off, way = -off, "behind"
	}
	margin := after.Sub(before) / 2
	text := fmt.Sprintf("%s; %.1f s %s the ledger's time, give or take %.1f s", after.UTC().Format(time.RFC3339), off.Seconds(), way, margin.Seconds())
	switch {
	case off-margin > mostOff:
		return fail(setClock+"; jobs may expire before they begin", "%s", text)
	case off-margin > mostOff/6:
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
		return ok("none joined: the embedded one on this machine is used")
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
		return fail("start a gateway, and let its port in for UDP and TCP; behind a proxy, set HTTPS_PROXY", "%v", err)
	}
	return f
}

// pathFinding is what doctor makes of a path that works.
func pathFinding(who string, p wire.Path, took time.Duration) finding {
	found := fmt.Sprintf("%s %s answers after %d ms by %s", who, p.Node.Short(), took.Milliseconds(), localnode.PathText(p))
	if p.Way != "udp" {
		return warn("it works; UDP is faster, if the firewalls on both sides let it through", "%s", found)
	}
	return ok("%s", found)
}

// tryJoin takes the way that mesh join would, and keeps nothing.
func tryJoin(ctx context.Context, where string) finding {
	addr, id, err := localnode.ParseJoin(where)
	if err != nil {
		return fail("ask whoever runs the mesh: meshctl mesh show has it as join", "%v", err)
	}
	key, err := identity.New()
	if err != nil {
		return fail("", "%v", err)
	}
	begin := time.Now()
	m, p, err := client.Config{Proxy: http.ProxyFromEnvironment}.Join(ctx, key, addr, id)
	if err != nil {
		far := &wire.Error{}
		errors.As(err, &far)
		return fail(far.Next, "%v", err)
	}
	return pathFinding(m.Value.Name+": node", p, time.Since(begin))
}
