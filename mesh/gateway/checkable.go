package gateway

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A tenant is told before its job runs whether a checker exists. This file decides that from the size that the job
// declares.

const (
	// coveragePoll is the interval at which a gateway that has just started looks for checkers.
	coveragePoll = 250 * time.Millisecond
	// maxGuestMemory is the most bytes that a Wasm module can use, whatever its limit.
	maxGuestMemory = 4 << 30
)

// A checkCapacity is the memory in bytes that a recomputation has on the gateway's CPU, for device buffers and for the
// guest. The guest can also use whatever the device buffers leave free.
type checkCapacity struct{ device, guest uint64 }

func (c Config) checkCapacity() checkCapacity {
	if c.Checker == nil {
		return checkCapacity{}
	}
	return checkCapacity{cmp.Or(c.CheckMemory, 1<<30), c.Checker.Pool.GuestMemory()}
}

func declaredVRAM(j record.Job) uint64 { return cmp.Or(j.Limits.VRAM, j.Needs.VRAM) }

// perDevice returns the memory for each of a task's devices.
func (c checkCapacity) perDevice(j record.Job) uint64 {
	return c.device / uint64(j.Needs.DeviceCount())
}

// shortage says why a task of the size that a job declares does not fit, or returns "".
func (c checkCapacity) shortage(j record.Job) string {
	vram := declaredVRAM(j)
	if vram > c.perDevice(j) {
		need, has := humanize.Sizes(vram, c.perDevice(j))
		return fmt.Sprintf("a task needs %s of device memory, the gateway has %s for a check", need, has)
	}
	total := vram*uint64(j.Needs.DeviceCount()) + min(j.Limits.Memory, maxGuestMemory)
	if wire.DeclaresSize(j) && total > c.device+c.guest {
		need, has := humanize.Sizes(total, c.device+c.guest)
		return fmt.Sprintf("a task needs %s of memory, the gateway has %s for a check", need, has)
	}
	return ""
}

// A checkGap counts the providers that could get a job, and among them the uncovered ones, on which a task could use
// more memory than any checker has.
type checkGap struct {
	providers, uncovered int
	// Both sizes are bytes of device memory on the uncovered providers. A task that uses at most checked can be checked
	// on each of them, and largest is the most that a task could use on any of them.
	checked, largest uint64
}

// gap compares what a job's tasks can use on each provider with what its checkers have. A job that declares no device
// memory can fill any device.
func (c checkCapacity) gap(j record.Job, providers []fleet.Cover) checkGap {
	g := checkGap{providers: len(providers), checked: math.MaxUint64}
	here := c.perDevice(j)
	if c.shortage(j) != "" {
		here = 0
	}
	for _, p := range providers {
		need, has := min(cmp.Or(declaredVRAM(j), p.VRAM), p.VRAM), max(here, p.CheckerVRAM)
		if need > has {
			g.uncovered++
			g.checked = min(g.checked, has)
			g.largest = max(g.largest, need)
		}
	}
	return g
}

// decide says whether a job's tasks can be checked, either on the gateway's CPU or by other providers.
func (c checkCapacity) decide(j record.Job, gatewayOnly bool, others fleet.Coverage) wire.CheckableReply {
	shortage, gap := c.shortage(j), c.gap(j, others.Providers)
	switch {
	case gap.uncovered == 0 && (gap.providers > 0 || shortage == ""):
		return wire.CheckableReply{}
	case shortage == "":
		return wire.CheckableReply{Why: fmt.Sprintf(
			"the job declares no device memory, and a task that uses more than %s may find no checker",
			humanize.Size(gap.checked))}
	case gatewayOnly:
		return wire.CheckableReply{No: true, Why: shortage + ", and no provider may check this job"}
	// Only some providers have a checker. The job stays subject to checks, so that those providers do not escape them.
	// If the tenant pays to have every task checked, however, partial coverage is not enough.
	case slices.ContainsFunc(others.Providers, func(p fleet.Cover) bool { return p.CheckerVRAM > 0 }):
		return wire.CheckableReply{No: j.Check == record.CheckAll, Why: fmt.Sprintf(
			"%s, and another provider could check only %d of the %d that fit",
			shortage, gap.providers-gap.uncovered, gap.providers)}
	}
	return wire.CheckableReply{No: others.Final || j.Check == record.CheckAll,
		Why: shortage + ", and no exact provider of a second owner fits the job and may check it"}
}

// coverage returns the checkers of the providers that could get a job. The tasks of the gateway's own node need none
// unless the job pays for checks, because they are not drawn without one.
func (g *Gateway) coverage(ctx context.Context, q wire.PreflightRequest, gatewayOnly bool) (fleet.Coverage, error) {
	c, err := g.fleet.Coverage(ctx, q, func(id record.NodeID) bool { return !gatewayOnly && g.verifier.MayCheck(id) })
	if q.Quote.Terms.Check != record.CheckAll {
		c.Providers = slices.DeleteFunc(c.Providers, func(p fleet.Cover) bool { return p.Node == g.env.ID })
	}
	return c, err
}

// checkable handles the Checkable RPC.
func (g *Gateway) checkable(ctx context.Context, _ wire.Caller, q wire.CheckableRequest) (wire.CheckableReply, error) {
	rep, err := g.checkableBySize(ctx, q)
	if err != nil || rep.No || q.Job.Quote.Terms.Check == record.CheckAll {
		return rep, err
	}
	// Only a team samples the gateway's own node, so a market's gateway need not look for checkers.
	mayCheckOwn := func(id record.NodeID) bool { return g.env.IsTeam() && !q.GatewayOnly && g.verifier.MayCheck(id) }
	c, err := g.fleet.Coverage(ctx, q.Job, mayCheckOwn)
	switch own := slices.IndexFunc(c.Providers, func(p fleet.Cover) bool { return p.Node == g.env.ID }); {
	case own < 0 || c.Providers[own].CheckerVRAM > 0:
	case len(c.Providers) == 1:
		rep.Why = wire.WhyOnlyGateway
	default:
		rep.Why = cmp.Or(rep.Why, wire.WhyAlsoGateway)
	}
	return rep, err
}

// checkableBySize says whether some machine has the memory to check a job's tasks.
func (g *Gateway) checkableBySize(ctx context.Context, q wire.CheckableRequest) (wire.CheckableReply, error) {
	terms, capacity := q.Job.Quote.Terms, g.cfg.checkCapacity()
	fitsHere := capacity.shortage(terms) == ""
	if fitsHere && declaredVRAM(terms) > 0 {
		return wire.CheckableReply{}, nil
	}
	gatewayOnly := q.GatewayOnly || terms.NoRetention
	for {
		others, err := g.coverage(ctx, q.Job, gatewayOnly)
		if err != nil {
			return wire.CheckableReply{}, err
		}
		rep := capacity.decide(terms, gatewayOnly, others)
		rep.ExceedsGateway = !fitsHere
		lacksCheckers := !fitsHere && !gatewayOnly && rep.Why != ""
		if !lacksCheckers || others.Final || !q.Job.Wait {
			return rep, nil
		}
		if !delay.Sleep(ctx, coveragePoll) {
			return rep, ctx.Err()
		}
	}
}

// checkLimit handles the CheckLimit RPC.
func (g *Gateway) checkLimit(ctx context.Context, _ wire.Caller, q wire.QuoteRequest) (wire.CheckLimitReply, error) {
	others, err := g.coverage(ctx, wire.PreflightRequest{Quote: q}, false)
	gap := g.cfg.checkCapacity().gap(q.Terms, others.Providers)
	if err != nil || gap.uncovered == 0 {
		return wire.CheckLimitReply{}, err
	}
	return wire.CheckLimitReply{
		Providers: uint32(gap.providers), Uncovered: uint32(gap.uncovered), Checked: gap.checked, Largest: gap.largest,
	}, nil
}

// checkVerifiable refuses a job that pays for checks which no machine could make. A client of an earlier release does
// not ask beforehand.
func (g *Gateway) checkVerifiable(ctx context.Context, terms record.Job, body record.Body) error {
	if terms.Check != record.CheckAll || !wire.DeclaresSize(terms) {
		return nil
	}
	quote := wire.QuoteRequest{Terms: terms, Nearby: body.Nearby}
	rep, err := g.checkable(ctx, wire.Caller{}, wire.CheckableRequest{
		Job: wire.PreflightRequest{Quote: quote, Blobs: body.Blobs(), Wait: true}, GatewayOnly: body.Overflow < 0,
	})
	return cmp.Or(err, rep.VerifyError())
}
