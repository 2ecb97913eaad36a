package engine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/fxamacker/cbor/v2"
	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// A recorder intercepts a run's access to its inputs and its device, and hashes the run's outputs. When recording, it
// writes every result to the transcript. When replaying, it returns the recorded results and checks that the run
// makes the same requests at the same fuel counts.
//
// A replay normally uses a no-op device that only meters costs. If it uses a real device, the recorder also checks
// that the recomputed results and the run's inputs match the transcript.
//
// Only the run's goroutine may call its methods, except those that handle outputs.
type recorder struct {
	sandbox.Host
	r          *run
	acc        Accelerator
	out        io.WriteCloser
	w          *transcript.Writer
	replay     *transcript.Reader // nil unless the run is replayed
	last       uint64             // number of events so far
	recomputes bool               // the replay recomputes kernels on a real device
	num        []byte

	mu      sync.Mutex
	digests map[string]*digest
}

// A digest is the running hash and size of one output.
type digest struct {
	sum  *blake3.Hasher
	size uint64
}

// errDiverged ends a replay that differs from its transcript.
var errDiverged = errors.New("the replay diverged from the transcript")

// begin opens the transcript output for a run of module m.
func (t *recorder) begin(m *module) error {
	h, err := t.header(m.hash)
	if err != nil {
		return err
	}
	if t.out, err = t.Host.Create(sandbox.Transcript); err != nil {
		return err
	}
	t.out = t.r.task.save.tee(t.out)
	if m.steps && t.r.spec.Resume.Size > 0 {
		return nil // run.restore supplies the transcript written so far
	}
	if t.r.spec.Replay.Size > 0 {
		return t.openReplay(h)
	}
	t.w, err = transcript.NewWriter(t.out, h)
	return err
}

// resume continues the transcript that was written before a snapshot.
func (t *recorder) resume(written []byte) error {
	_, err := t.out.Write(written)
	t.w = transcript.Continue(t.out, uint64(len(written)))
	return err
}

// openReplay opens the transcript to replay and checks that it matches this run's header.
func (t *recorder) openReplay(own transcript.Header) error {
	at, err := t.Host.Open(t.r.spec.Replay.Blob)
	if err != nil {
		return err
	}
	from, h, err := transcript.NewReader(io.NewSectionReader(at, t.r.spec.Replay.Offset, t.r.spec.Replay.Size))
	if err != nil {
		return err
	}
	switch {
	case h.Ran != t.r.eng.cfg.Ran:
		return fmt.Errorf("the transcript was recorded by %s, but this node runs %s, which may behave differently",
			h.Ran, own.Ran)
	case h.Module != own.Module:
		return fmt.Errorf("%w: the transcript is for a different module, %x", errDiverged, h.Module)
	case !matchesRecordedSpec(h.Spec, t.r.spec):
		return fmt.Errorf("%w: the transcript has different arguments, environment, inputs, limits or seed",
			errDiverged)
	}
	if err := t.r.adoptDevices(h); err != nil {
		return fmt.Errorf("%w: device: %w", transcript.ErrFormat, err)
	}
	t.recomputes = t.r.eng.cfg.Info.Backend != kernel.Absent
	t.replay = from
	t.w, err = transcript.NewWriter(t.out, h)
	return err
}

// record writes event e to the transcript. During a replay, it returns the matching recorded event instead. The
// guest's request is identified by e.Op together with the nums and data arguments.
func (t *recorder) record(e transcript.Event, data []byte, nums ...uint64) (transcript.Event, error) {
	e.Fuel = t.r.fuel.used()
	e.Asked = t.hashRequest(e.Op, data, nums)
	if t.replay != nil {
		was, err := t.nextRecorded(e)
		if err == nil && t.recomputes {
			err = t.verify(was, e)
		}
		if err != nil {
			return e, t.r.abort(err)
		}
		e = was
	}
	t.last++
	if err := t.w.Write(e); err != nil {
		if errors.Is(err, transcript.ErrFull) {
			t.r.shortage.ended = true // A recomputation has no transcript, and would go on.
			t.r.stop(sandbox.OverLimit, err.Error()+": run the job without a transcript")
			return e, errStopped
		}
		return e, t.r.abort(err)
	}
	if e.Err != "" {
		return e, recordedError(e.Err)
	}
	return e, nil
}

// A recordedError is a device error message taken from the transcript.
type recordedError string

func (a recordedError) Error() string { return string(a) }

func (t *recorder) hashRequest(op transcript.Op, data []byte, nums []uint64) (half [16]byte) {
	b := append(t.num[:0], byte(op))
	for _, n := range nums {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	part := sha256.Sum256(data)
	b = append(b, part[:]...)
	t.num = b
	full := sha256.Sum256(b)
	return [16]byte(full[:16])
}

// nextRecorded reads the next event of the transcript and checks that it is for the same request as e.
func (t *recorder) nextRecorded(e transcript.Event) (was transcript.Event, err error) {
	was, err = t.replay.Next()
	switch {
	case errors.Is(err, io.EOF):
		return was, fmt.Errorf("%w: event %d: the module requests %s after the end of the transcript",
			errDiverged, t.last, e.Op)
	case err != nil:
		return was, fmt.Errorf("event %d: %w", t.last, err)
	case was.Op != e.Op:
		return was, fmt.Errorf("%w: event %d: the module requests %s, but %s was recorded",
			errDiverged, t.last, e.Op, was.Op)
	case was.Fuel != e.Fuel:
		return was, fmt.Errorf("%w: event %d, %s: fuel is %d, but %d was recorded",
			errDiverged, t.last, e.Op, e.Fuel, was.Fuel)
	case was.Asked != e.Asked:
		return was, fmt.Errorf("%w: event %d, %s: the request differs from the recorded one", errDiverged, t.last, e.Op)
	}
	return was, nil
}

// verify checks that a recomputed event matches the recorded one. The first argument is the recorded event.
func (t *recorder) verify(was, is transcript.Event) error {
	mismatch := ""
	switch {
	case is.Op == transcript.Alloc, is.Op == transcript.Load, is.Op == transcript.End:
		// Skip the comparison for these events. An allocation may legitimately fail on only one of the two machines,
		// and the final event is compared later by recorder.finish.
		return nil
	case is.Err != "" && was.Err == "":
		return recomputeError(errors.New(is.Err))
	case is.Err == "" && was.Err != "":
		mismatch = "the recorded device call failed, but it succeeds here"
	case is.Value == was.Value && bytes.Equal(is.Data, was.Data):
		return nil
	case is.Op == transcript.Input:
		mismatch = "the recorded input bytes differ from the actual input"
	case is.Op == transcript.State:
		mismatch = "the recorded hash of device memory differs from the recomputed one"
	default:
		mismatch = "the recorded device result differs from the recomputed one"
	}
	return fmt.Errorf("%w: event %d: %s", errDiverged, t.last, mismatch)
}

// recomputeError wraps the error of a device call that failed during replay but succeeded during recording.
func recomputeError(err error) error { return fmt.Errorf("recompute: %w", err) }

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return readable(err.Error())
}

// Alloc implements Accelerator.
func (t *recorder) Alloc(size uint64) (kernel.Buffer, error) {
	e := transcript.Event{Op: transcript.Alloc}
	if t.replay == nil {
		b, err := t.acc.Alloc(size)
		e.Value, e.Err = uint64(b), errorText(err)
	}
	e, err := t.record(e, nil, size)
	if t.replay != nil && err == nil {
		_, err = t.acc.Alloc(size) // allocate on the replay's device too, so that buffer handles match
		err = t.checkRecompute(err)
	}
	return kernel.Buffer(e.Value), err
}

// Load implements Accelerator. The loaded data is left out of the transcript, because the name already identifies the
// data and any results computed from it are recorded when the guest reads them.
func (t *recorder) Load(name string, size uint64, fill func(off uint64, p []byte) error) (kernel.Buffer, error) {
	e := transcript.Event{Op: transcript.Load}
	if t.replay == nil {
		b, err := t.acc.Load(name, size, fill)
		e.Value, e.Err = uint64(b), errorText(err)
	}
	e, err := t.record(e, []byte(name), size)
	if t.replay != nil && err == nil {
		if !t.recomputes {
			fill = func(uint64, []byte) error { return nil }
		}
		_, err = t.acc.Load(name, size, fill)
		err = t.checkRecompute(err)
	}
	return kernel.Buffer(e.Value), err
}

// Free implements Accelerator.
func (t *recorder) Free(b kernel.Buffer) error {
	_, err := t.record(transcript.Event{Op: transcript.Free, Err: errorText(t.acc.Free(b))}, nil, uint64(b))
	return err
}

// Write implements Accelerator.
func (t *recorder) Write(b kernel.Buffer, off uint64, p []byte) error {
	_, err := t.record(transcript.Event{Op: transcript.Write, Err: errorText(t.acc.Write(b, off, p))},
		p, uint64(b), off)
	return err
}

// Read implements Accelerator.
func (t *recorder) Read(b kernel.Buffer, off uint64, p []byte) error {
	e := transcript.Event{Op: transcript.Read}
	if err := t.acc.Read(b, off, p); err != nil {
		e.Err = errorText(err)
	} else {
		e.Data = p
	}
	e, err := t.record(e, nil, uint64(b), off, uint64(len(p)))
	if t.replay == nil || err != nil {
		return err
	}
	return t.copyRecorded(p, e.Data, len(p))
}

// checkRecompute aborts a replay if a device call fails although it succeeded during recording. It applies only to
// replays that recompute kernels.
func (t *recorder) checkRecompute(err error) error {
	if err == nil || !t.recomputes {
		return err
	}
	return t.r.abort(recomputeError(err))
}

// copyRecorded copies recorded data to p. It aborts the run if the data does not fit in p or is shorter than the
// given minimum.
func (t *recorder) copyRecorded(p, data []byte, least int) error {
	if len(data) < least || len(data) > len(p) {
		return t.r.abort(fmt.Errorf("%w: event %d has %d bytes, the module asks for %d",
			transcript.ErrFormat, t.last-1, len(data), len(p)))
	}
	copy(p, data)
	return nil
}

// Submit implements Accelerator. The transcript identifies the call by a hash of the raw command bytes in guest
// memory.
func (t *recorder) Submit(cmds []kernel.Command) (kernel.Event, error) {
	e, before := transcript.Event{Op: transcript.Submit}, effort(t.acc.Spent())
	if t.replay == nil || t.recomputes {
		ev, err := t.acc.Submit(cmds)
		e.Value, e.Err = uint64(ev), errorText(err)
	}
	e, err := t.record(e, t.r.gpu.sent)
	if t.replay != nil && !t.recomputes && err == nil {
		_, err = t.acc.Submit(cmds) // only counts the cost
	}
	if err == nil {
		err = t.recordSegment(before)
	}
	return kernel.Event(e.Value), err
}

// Wait implements Accelerator.
func (t *recorder) Wait(ctx context.Context, ev kernel.Event) error {
	_, err := t.record(transcript.Event{Op: transcript.Wait, Err: errorText(t.acc.Wait(ctx, ev))}, nil, uint64(ev))
	return err
}

// Save implements Accelerator.
func (t *recorder) Save() kernel.Held { return t.acc.Save() }

// Restore implements Accelerator.
func (t *recorder) Restore(h kernel.Held, fill func(string, uint64, []byte) error) error {
	return t.acc.Restore(h, fill)
}

// Spent implements Accelerator.
func (t *recorder) Spent() kernel.Spent { return t.acc.Spent() }

// Close implements Accelerator.
func (t *recorder) Close() error { return t.acc.Close() }

// Open implements sandbox.Host.
func (t *recorder) Open(name string) (io.ReaderAt, error) {
	if t.replay != nil && !t.recomputes {
		return recordedBlob{t, name, nil}, nil
	}
	at, err := t.Host.Open(name)
	return recordedBlob{t, name, at}, err
}

// A recordedBlob is a blob whose reads are recorded or replayed.
type recordedBlob struct {
	t    *recorder
	name string
	at   io.ReaderAt
}

// ReadAt implements io.ReaderAt.
func (h recordedBlob) ReadAt(p []byte, off int64) (n int, err error) {
	e := transcript.Event{Op: transcript.Input}
	if h.at != nil {
		if n, err = h.at.ReadAt(p, off); err != nil && !errors.Is(err, io.EOF) {
			return n, err
		}
		e.Data = p[:n]
	}
	if e, err = h.t.record(e, []byte(h.name), uint64(off), uint64(len(p))); err != nil {
		return 0, err
	}
	if h.t.replay != nil {
		if err := h.t.copyRecorded(p, e.Data, 0); err != nil {
			return 0, err
		}
	}
	if n = len(e.Data); n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Create implements sandbox.Host.
func (t *recorder) Create(name string) (io.WriteCloser, error) {
	w, err := t.Host.Create(name)
	return hashingWriter{w, t, t.digest(name)}, err
}

// Event implements sandbox.Host.
func (t *recorder) Event(e sandbox.Event) {
	if e.Kind == sandbox.Log {
		_, _ = fmt.Fprintf(t.digest("log"), "%d %s\n", e.Level, e.Text)
	}
	t.Host.Event(e)
}

func (t *recorder) digest(name string) *digest {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.digests[name]
	if d == nil {
		d = &digest{sum: blake3.New(32, nil)}
		t.digests[name] = d
	}
	return d
}

// Write implements io.Writer. An output has one writer at a time.
func (d *digest) Write(p []byte) (int, error) {
	d.size += uint64(len(p))
	return d.sum.Write(p)
}

type hashingWriter struct {
	io.WriteCloser
	t *recorder
	d *digest
}

// Write implements io.Writer.
func (s hashingWriter) Write(p []byte) (int, error) {
	_, _ = s.d.Write(p)
	return s.WriteCloser.Write(p)
}

// finish writes the run's outcome and closes the transcript.
func (t *recorder) finish(res sandbox.Result) error {
	end, err := canonical.Marshal(t.ending(res))
	if err != nil {
		return err
	}
	e, err := t.record(transcript.Event{Op: transcript.End, Data: end}, nil)
	if err != nil {
		return err
	}
	if t.replay != nil {
		if err := compareEndings(e.Data, end); err != nil {
			return err
		}
		switch _, err := t.replay.Next(); {
		case err == nil, errors.Is(err, transcript.ErrFormat):
			return fmt.Errorf("%w: trailing data", transcript.ErrFormat)
		case !errors.Is(err, io.EOF):
			return err
		}
	}
	return errors.Join(t.w.Flush(), t.out.Close())
}

func (t *recorder) ending(res sandbox.Result) sandbox.Ending {
	u := res.Usage
	x := sandbox.Ending{
		Exit: res.Exit, End: res.End, Fuel: u.Fuel, Work: u.Work, FLOP: u.FLOP, Bytes: u.Bytes, Memory: u.Memory,
		Metrics: res.Metrics,
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(t.digests)) {
		d := t.digests[name]
		x.Outputs = append(x.Outputs, sandbox.Output{Name: name, Size: d.size, Sum: [32]byte(d.sum.Sum(nil))})
	}
	return x
}

// compareEndings returns an error that describes how the replayed outcome differs from the recorded one, or nil if
// they are equal.
func compareEndings(recorded, replayed []byte) error {
	if string(recorded) == string(replayed) {
		return nil
	}
	var was, is sandbox.Ending
	if err := errors.Join(cbor.Unmarshal(recorded, &was), cbor.Unmarshal(replayed, &is)); err != nil {
		return fmt.Errorf("%w: end: %w", transcript.ErrFormat, err)
	}
	return fmt.Errorf("%w: %s", errDiverged, was.Diff(is))
}
