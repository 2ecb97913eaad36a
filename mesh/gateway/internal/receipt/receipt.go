// Package receipt rejects the receipts, manifests and events that no honest provider sends. Its functions are pure.
package receipt

import (
	"fmt"
	"io/fs"
	"math"
	"math/bits"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A Run holds what a gateway knows first-hand about the run of a lease. The run's receipt is checked against it.
type Run struct {
	Lease   record.Signed[record.Lease]
	Terms   record.Job
	Body    record.Body
	From    *record.Snapshot // snapshot that the run resumed from; nil for a fresh start
	Fresh   bool             // the run was given no snapshot; after a takeover, that is unknown even if From is nil
	Took    record.Millis    // time from lease to receipt, by the gateway's clock
	Stopped bool             // the run was stopped on the tenant's behalf
	Awake   record.Millis    // how much of its time limit a durable service had used before the lease
	// AnySpeed lifts the limit on the device's speed, for a provider that is trusted and may have no benchmark.
	AnySpeed bool
}

// These constants limit the values that a provider may report in a receipt.
const (
	// speedTolerance is the factor by which a device may exceed its advertised speed. That speed is measured on large
	// matmuls, and small ones that fit in cache can be faster.
	speedTolerance = 8
	// minSpeed is a lower bound on the device speed that is assumed when a receipt is checked, even if the device's
	// benchmark is slower. It is in thousandths of the reference GPU's speed, and corresponds to a large CPU.
	minSpeed = 1000 / speedTolerance
	// groupSpread is how much faster than the device in a bid the other devices of its group may be.
	groupSpread = 8
	// clockTolerance allows for clock differences and start-up latency, in milliseconds.
	clockTolerance = 100
	// This is how long a run may exceed its time limit, in milliseconds.
	grace = 10_000
	// maxNames limits a manifest's files and metrics, and maxError limits its error text in bytes.
	maxNames = 1 << 17
	maxError = 64 << 10
)

// Check rejects a receipt that is impossible for the lease. A receipt that passes may still be false, which only the
// verifier can detect.
func (c Run) Check(r record.Receipt) error {
	l, wall := c.Lease.Value, record.Millis(min(c.Terms.Limits.Wall, math.MaxInt64))
	limit := c.MaxWork()
	switch {
	case r.Lease != c.Lease.Ref() || r.Job != l.Job || r.Shard != l.Shard || r.Attempt != l.Attempt:
		return Invalid("issued for a different lease")
	case r.Module != c.Body.Module.Ref || r.Inputs != c.Body.InputsRef():
		return Invalid("issued for a different module or different inputs")
	case r.Device != l.Bid.Value.Device:
		return Invalid("the device differs from the one in the bid")
	case !r.Telemetry.Valid() || r.Telemetry != nil && c.Terms.Check == record.Unchecked:
		return Invalid("has telemetry that is out of range, or that the tenant may be unable to read")
	case !r.End.IsValidFor(c.Terms):
		return Invalid(fmt.Sprintf("unknown end %d", r.End))
	case r.End.Paid() && r.Outputs == (record.Ref{}):
		return Invalid("claims payment but lists no outputs")
	case r.End == record.Cancelled && !c.Stopped:
		return Invalid("claims a cancellation that was not requested")
	case r.End == record.TimedOut && wall > 0 && c.Awake+c.Took+clockTolerance < wall:
		return Invalid(fmt.Sprintf("claims a timeout after %d ms, but the limit is %d ms", c.Took, wall))
	case r.Usage.Meter != record.CPUTime && r.Usage.Meter != record.Fuel:
		return Invalid(fmt.Sprintf("unknown meter %d", r.Usage.Meter))
	case c.From != nil && (r.Before == nil || r.Before.Work < c.From.Used.Work):
		return Invalid("claims payment for work already saved in a snapshot")
	case r.Before != nil && (l.Attempt == 1 || c.Fresh): // A check would blame a wrong result on the snapshot.
		return Invalid("claims to have resumed from a snapshot, but was given none")
	case !r.Usage.RentAgrees(l.Rent) || r.Usage.Idle > uint64(max(c.Took, 0))+clockTolerance:
		return Invalid(fmt.Sprintf("rent of %v ms of work for waiting %d of %d ms",
			r.Usage.Rent, r.Usage.Idle, c.Took))
	case r.Usage.Work > limit:
		return Invalid(fmt.Sprintf("%v ms of work in %d ms, where this device does at most %v ms",
			r.Usage.Work, c.Took, limit))
	case r.End == record.NodeLost && c.Terms.IsDurable():
		return Invalid("bills calls that no snapshot holds")
	case r.End == record.Saved:
		return c.checkSaved(r)
	}
	return nil
}

// checkSaved validates a receipt that ends a durable service's lease as record.Saved. Such a receipt costs the job no
// retry, so without this check a provider could stall the service for ever with receipts that save no state.
func (c Run) checkSaved(r record.Receipt) error {
	switch {
	case r.SavesState() != (r.Outputs != record.Ref{}) || !r.SavesState() && r.Usage.Work > 0:
		return Invalid("must bill work exactly if it has a snapshot")
	case r.SavesState():
		return nil
	case c.Fresh || c.Lease.Value.Renews == (record.Ref{}) && c.Took.Duration() < wire.SleepAfter/2:
		return Invalid("hands the service back without a snapshot")
	}
	return nil
}

// CheckState rejects the manifest of a receipt that ends as record.Saved, unless it has a newer snapshot.
func (c Run) CheckState(m record.Manifest) error {
	switch {
	case m.State == nil || m.State.Blob.Size == 0 || len(m.State.Replies) > wire.MaxInFlight:
		return Invalid("has no valid snapshot")
	case c.From != nil && m.State.Calls <= c.From.Calls:
		return Invalid("has a snapshot without new calls")
	}
	return nil
}

// MaxWork returns the most work that the lease's device could have done, given the elapsed time and the job's time
// limit.
func (c Run) MaxWork() record.Work {
	if c.AnySpeed {
		return math.MaxUint64
	}
	ms := uint64(max(c.Took, 0))
	if wall := c.Terms.Limits.Wall; wall > 0 {
		ms = min(ms, wall+grace)
	}
	speed := speedTolerance * max(uint64(c.Lease.Value.Bid.Value.Device.Speed), minSpeed)
	if n := uint64(c.Terms.Needs.DeviceCount()); n > 1 {
		speed *= n * groupSpread
	}
	// Speed is in thousandths of the reference GPU and work is in nanoseconds, so 1 ms at speed 1000 is 1e6 ns of
	// work.
	hi, work := bits.Mul64(ms+clockTolerance, speed*1000)
	if hi != 0 {
		return math.MaxUint64
	}
	return record.Work(work)
}

// CheckManifest rejects a manifest that the tenant could not use. The size function returns the size of a locally
// stored blob.
func (c Run) CheckManifest(m record.Manifest, size func(record.Ref) (int64, bool)) error {
	if len(m.Outputs) > maxNames || len(m.Metrics) > maxNames || len(m.Error) > maxError {
		return Invalid(fmt.Sprintf("a manifest of %d files, %d metrics and an error of %d bytes",
			len(m.Outputs), len(m.Metrics), len(m.Error)))
	}
	for i, o := range m.Outputs {
		if !fs.ValidPath(o.Name) || o.Name == "." || i > 0 && o.Name <= m.Outputs[i-1].Name {
			return Invalid(fmt.Sprintf("output name %.60q is invalid or out of order", o.Name))
		}
	}
	for _, x := range m.Metrics {
		if math.IsNaN(x.Value) || math.IsInf(x.Value, 0) { // honest providers omit non-finite metrics
			return Invalid(fmt.Sprintf("metric %.60q is not finite", x.Name))
		}
	}
	if m.Transcript.Size > 0 && (!c.Body.Record || m.Transcript.Size > maxTranscript) {
		return Invalid(fmt.Sprintf("a transcript of %d bytes", m.Transcript.Size))
	}
	if t := m.Trace; t != nil &&
		(c.Terms.Check == record.Unchecked || t.Events.Size > trace.Max || len(t.Inline) > maxError) {
		return Invalid(fmt.Sprintf("a trace of %d bytes", t.Events.Size+uint64(len(t.Inline))))
	}
	left := c.Terms.Limits.Output
	for _, b := range Outputs(m) {
		switch n, here := size(b.Ref); {
		case b.Size == 0:
		case !here || uint64(n) != b.Size:
			return Invalid("an output was not uploaded")
		case len(b.Key) != 0 && len(b.Key) != 32:
			return Invalid(fmt.Sprintf("a key of %d bytes", len(b.Key)))
		case b.Ref == m.Log.Ref || b.Ref == m.Transcript.Ref: // the log and the transcript have separate limits
		case m.Trace != nil && b.Ref == m.Trace.Events.Ref:
		case c.Terms.Limits.Output > 0 && b.Size > left:
			return Invalid(fmt.Sprintf("outputs of more than %d bytes", c.Terms.Limits.Output))
		default:
			left -= min(left, b.Size)
		}
	}
	return nil
}

// CheckEvidence rejects a bill that no check could examine. A task that has exited or reached a limit without a
// trace is left to its check, which is certain.
func (c Run) CheckEvidence(r record.Receipt, m record.Manifest) error {
	excused := r.End == record.TimedOut || r.End == record.OverLimit || r.End == record.Exited
	if c.Terms.Check != record.Unchecked && m.Trace == nil && r.Usage.Billable() > 0 && !excused {
		return Invalid(fmt.Sprintf("bills a task that ended as %v without a trace", r.End))
	}
	if c.Terms.HasEvidence() && m.Trace != nil && m.Trace.Tolerant && !r.Relaxed {
		return Invalid("hides from the tenant that the result is not exact")
	}
	return nil
}

// Invalid returns the error for a receipt that must not be paid.
func Invalid(why string) error { return wire.Refuse(wire.Unverified, "receipt: "+why) }

// maxTranscript is the sandbox's limit on the size of a transcript, in bytes.
const maxTranscript = 256 << 20

// These constants limit the bytes of output and text in one event. The sandbox splits guest output into smaller
// chunks.
const (
	MaxEventData = 256 << 10
	MaxText      = 16 << 10
)

// CheckEvent rejects events that no honest provider sends. The size limits matter because events are queued in memory
// for every watcher.
func CheckEvent(e wire.LeaseEvent) error {
	if e.Channel > wire.Log || len(e.Data) > MaxEventData || len(e.Text) > MaxText || len(e.Lost) > MaxText {
		return wire.Refuse(wire.Invalid,
			fmt.Sprintf("the provider sent an invalid or oversized event: "+
				"%d bytes of output on channel %d and %d bytes of text",
				len(e.Data), e.Channel, len(e.Text)))
	}
	return nil
}

// Outputs lists the non-empty blobs in a manifest.
func Outputs(m record.Manifest) []record.Blob {
	var list []record.Blob
	for _, b := range []record.Blob{m.Stdout, m.Stderr, m.Log, m.Transcript} {
		if b.Size > 0 {
			list = append(list, b)
		}
	}
	if m.Trace != nil && m.Trace.Events.Size > 0 {
		list = append(list, m.Trace.Events)
	}
	for _, o := range m.Outputs {
		if o.Blob.Size > 0 {
			list = append(list, o.Blob)
		}
	}
	return list
}
