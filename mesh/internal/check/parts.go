package check

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// trustedModules names the bundled modules that verify their own parts.
func trustedModules() []string { return []string{"chat", "onnx"} }

// inputDir is where a guest finds its inputs.
const inputDir = "/in/"

// maxModule is the size in bytes of the largest module that is searched for checkSeedVariable.
const maxModule = 256 << 20

// VerifiesParts reports whether a task's module can examine parts of the claimed results. That needs a task that ran on
// one exact device until it succeeded or, as a service, was stopped.
func (r *Runner) VerifiesParts(run Run, c Claim) bool {
	job, body := run.Job.Value, run.Body
	_, setsVariable := body.Env[checkSeedVariable]
	switch {
	case c.Trace.Tolerant || job.Needs.DeviceCount() > 1 || body.Pool:
		return false
	case body.Service && !job.HasParts() || !body.Service && c.Receipt.ExitCode() != 0:
		return false
	// Only computing an own kernel shows the fuel that it has used, and the module's parts do not compare that.
	case job.HasOwnKernels():
		return false
	// A tenant that used the names of the protocol could make an honest run look wrong.
	case setsVariable || slices.ContainsFunc(body.Inputs, func(in record.Input) bool {
		return strings.HasPrefix(path.Join(inputDir, in.Name), claimedDir)
	}):
		return false
	}
	module, err := r.module(body)
	return err == nil && bytes.Contains(module, []byte(checkSeedVariable))
}

func (r *Runner) module(body record.Body) ([]byte, error) {
	h := newHost(r.Blobs, nil)
	defer h.Close()
	in, err := h.reader(h.Register(body.Module))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(in, maxModule))
}

// A Draw configures a check of parts.
type Draw struct {
	Outputs []record.Output // of the claim
	Seed    uint64          // must have been unknown to the provider
	Limit   time.Duration   // after which the parts that were examined so far decide
}

// CheckParts has a task's module examine random parts of the claimed results, and returns the verdict with the number
// of those parts. An error says nothing about the claim.
//
// A tenant's own module may accept results at the tenant's risk. Only a bundled module can reject them, since another
// might object to honest work in order to get it for free.
func (r *Runner) CheckParts(ctx context.Context, run Run, c Claim, d Draw) (_ Verdict, parts uint32, _ error) {
	res, err := r.runPartialCheck(ctx, run, c, d)
	if err != nil {
		return Verdict{}, 0, err
	}
	checked, wrong := metric(res, checkedMetric), metric(res, wrongMetric)
	switch {
	case checked == 0 || res.End != sandbox.TimedOut && (res.End != sandbox.Exited || res.Exit != 0):
		return Verdict{}, 0, fmt.Errorf("the module ended as %v with code %d after %d parts", res.End, res.Exit, checked)
	case wrong > 0 && !r.isBundled(ctx, run.Body):
		return Verdict{}, 0, errors.New("the module objects to the results, but it is not one of this release")
	case wrong > 0:
		return rejected(record.CheckSuspect, fmt.Sprintf("%d of %d parts are wrong", wrong, checked)), checked, nil
	case c.mayBeFull():
		return skipped(TraceFull, "the trace is full; the parts that were drawn from it are right"), checked, nil
	}
	return Verdict{Result: record.CheckPassed}, checked, nil
}

func (r *Runner) runPartialCheck(ctx context.Context, run Run, c Claim, d Draw) (sandbox.Result, error) {
	var exchanges []byte
	err := r.eachExchange(c.Trace, func(x trace.Exchange) bool {
		for _, b := range [...][]byte{x.Request, x.Response} {
			exchanges = append(binary.LittleEndian.AppendUint32(exchanges, uint32(len(b))), b...)
		}
		return true
	})
	if err != nil {
		return sandbox.Result{}, err
	}
	h := newHost(r.Blobs, exchanges)
	defer h.Close()
	claimed := map[string]sandbox.Input{strings.TrimPrefix(claimedExchanges, inputDir): h.inlineInput()}
	for _, o := range d.Outputs {
		claimed[path.Join(strings.TrimPrefix(claimedOutputs, inputDir), o.Name)] = h.RegisterForeign(o.Blob)
	}
	s, err := h.Spec(taskspec.Task{Job: run.Job, Body: run.Body, Shard: run.Shard, Time: run.Time}, r.Params)
	if err != nil {
		return sandbox.Result{}, err
	}
	maps.Copy(s.Inputs, claimed)
	s.Env[checkSeedVariable] = strconv.FormatUint(d.Seed, 10)
	s.Env[checkBackendVariable] = c.Receipt.Device.Backend
	s.Limits.Wall, s.Limits.Fuel, s.Limits.VRAM = uint64(d.Limit.Milliseconds()), 0, run.VRAM
	res, err := r.Pool.Execute(ctx, run.Worker, s, h)
	return res, cmp.Or(err, context.Cause(ctx))
}

// metric returns a count that a run has reported, or zero.
func metric(res sandbox.Result, name string) uint32 {
	for _, m := range res.Metrics {
		if m.Name == name && m.Value >= 1 {
			return uint32(min(m.Value, math.MaxUint32))
		}
	}
	return 0
}

func (r *Runner) isBundled(ctx context.Context, body record.Body) bool {
	module, err := r.module(body)
	return err == nil && r.Bundled != nil && slices.ContainsFunc(trustedModules(), func(name string) bool {
		own, err := r.Bundled(ctx, name)
		return err == nil && bytes.Equal(own, module)
	})
}
