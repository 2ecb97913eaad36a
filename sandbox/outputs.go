package sandbox

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"unicode/utf8"

	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/trace"
)

// outputs forwards a run's outputs to the Host. It enforces the limits again because the agent does not trust the
// worker.
type outputs struct {
	traced          Event // the last Traced event
	h               Host
	left            uint64 // remaining output quota in bytes
	logIsOutput     bool   // see Spec.WholeLogs
	transcript      uint64 // remaining transcript quota in bytes
	events, opening uint64 // remaining quotas of a traced run in bytes
	snapshots       bool   // the run may write snapshots
	maxSnapshot     uint64 // quota of each snapshot in bytes
	snapshotLeft    uint64 // remaining quota of the current snapshot in bytes
	snapshotDone    bool   // a snapshot is complete, but its Saved event has not arrived
	isDurable       bool   // the run may write replies
	replyLeft       uint64 // remaining quota of the current reply in bytes
	open            map[string]io.WriteCloser
	file            string        // most recent file under out/
	closing         []closingFile // oldest first
	files           int
	lines           int
	logged          int // log size in bytes
}

// A closingFile has had its CloseWrite, but not its Close.
type closingFile struct {
	name string
	io.Closer
}

// maxClosing is the number of files that a Host may be finishing at once.
const maxClosing = 8

// Limits on the outputs of one run. The engine stays within them.
const (
	maxFiles = 1 << 17
	maxPath  = 4200
	maxLines = 10_001
	maxLog   = 2 << 20
)

func (o *outputs) write(w frame.Write) error {
	left := &o.left
	switch {
	case w.Name == Transcript:
		left = &o.transcript
	case w.Name == Events:
		left = &o.events
	case w.Name == Opening:
		left = &o.opening
	case w.Name == Snapshot && o.snapshots:
		if o.open[Snapshot] == nil {
			o.snapshotLeft, o.snapshotDone = o.maxSnapshot, false
		}
		left = &o.snapshotLeft
	case w.Name == Reply && o.isDurable:
		if o.open[Reply] == nil {
			o.replyLeft = trace.MaxMessage
		}
		left = &o.replyLeft
	}
	if uint64(len(w.Bytes)) > *left {
		return fmt.Errorf("%w: output beyond the limit", errProtocol)
	}
	if err := o.admit(w.Name); err != nil {
		return err
	}
	*left -= uint64(len(w.Bytes))
	out, err := o.writer(w.Name)
	if err != nil {
		return err
	}
	if len(w.Bytes) > 0 {
		if _, err := out.Write(w.Bytes); err != nil {
			return fmt.Errorf("write %s: %w", w.Name, err)
		}
		o.emitStream(w)
	}
	if w.End && w.Name == Reply {
		return o.closeOutput(w.Name)
	}
	if w.End && (w.Name == Snapshot || strings.HasPrefix(w.Name, "out/")) {
		o.snapshotDone = w.Name == Snapshot
		return o.closeOutput(w.Name)
	}
	return nil
}

// emitStream forwards writes to stdout and stderr as events.
func (o *outputs) emitStream(w frame.Write) {
	switch w.Name {
	case "stdout":
		o.h.Event(Event{Kind: Stdout, Text: string(w.Bytes)})
	case "stderr":
		o.h.Event(Event{Kind: Stderr, Text: string(w.Bytes)})
	}
}

// admit checks that the worker may write to the named output. The output must be a stream, the currently open file,
// or a new file whose path sorts after the previous one.
func (o *outputs) admit(name string) error {
	if name == "stdout" || name == "stderr" || name == Transcript && o.transcript > 0 ||
		name == Events && o.events > 0 || name == Opening && o.opening > 0 ||
		name == Snapshot && o.snapshots || name == Reply && o.isDurable || o.open[name] != nil {
		return nil
	}
	path, ok := strings.CutPrefix(name, "out/")
	switch {
	case !ok || !validPath(path):
		return fmt.Errorf("%w: invalid output name %q", errProtocol, clip(name, 64))
	case name <= o.file:
		return fmt.Errorf("%w: output %q out of order", errProtocol, clip(name, 64))
	case o.open[o.file] != nil:
		return fmt.Errorf("%w: two output files are open at once", errProtocol)
	case o.files >= maxFiles:
		return fmt.Errorf("%w: more than %d files", errProtocol, maxFiles)
	}
	o.file = name
	o.files++
	return nil
}

func (o *outputs) writer(name string) (io.WriteCloser, error) {
	if out := o.open[name]; out != nil {
		return out, nil
	}
	out, err := o.h.Create(name)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", name, err)
	}
	if o.open == nil {
		o.open = map[string]io.WriteCloser{}
	}
	o.open[name] = out
	return out, nil
}

func (o *outputs) closeOutput(name string) error {
	out := o.open[name]
	delete(o.open, name)
	half, ok := out.(HalfCloser)
	if !ok || name != o.file {
		return closingFile{name, out}.close()
	}
	half.CloseWrite()
	o.closing = append(o.closing, closingFile{name, out})
	return o.closeOldest(maxClosing)
}

// closeOldest closes files until at most keep are left in o.closing.
func (o *outputs) closeOldest(keep int) (err error) {
	for ; len(o.closing) > keep; o.closing = o.closing[1:] {
		err = errors.Join(err, o.closing[0].close())
	}
	return err
}

func (f closingFile) close() error {
	if err := f.Close(); err != nil {
		return fmt.Errorf("close %s: %w", f.name, err)
	}
	return nil
}

// event validates a worker's event and forwards it. Log events are also appended to the "log" output.
func (o *outputs) event(e Event) error {
	switch e.Kind {
	case Progress, Reported:
	case Saved:
		if !o.snapshots || e.Text == "" && (e.Used == nil || !o.snapshotDone) {
			return fmt.Errorf("%w: Saved event without a complete snapshot", errProtocol)
		}
		o.snapshotDone = false
		if o.isDurable && e.Trace != nil { // The quota applies to each part of the trace.
			o.events = trace.Max
		}
	case Replied:
		if !o.isDurable || o.open[Reply] != nil {
			return fmt.Errorf("%w: Replied event without a complete reply", errProtocol)
		}
	case Traced:
		if e.Trace == nil || e.Used == nil {
			return fmt.Errorf("%w: Traced event without a trace", errProtocol)
		}
		o.traced = e
		return nil
	case Log:
		if err := o.logLine(e); err != nil {
			return err
		}
	default:
		return fmt.Errorf("%w: event %d", errProtocol, e.Kind)
	}
	o.h.Event(e)
	return nil
}

func (o *outputs) logLine(e Event) error {
	line := e.Level.String() + " " + e.Text + "\n"
	o.lines, o.logged = o.lines+1, o.logged+len(line)
	isOver := o.lines > maxLines || o.logged > maxLog
	if o.logIsOutput {
		isOver = uint64(len(line)) > o.left
		o.left -= min(o.left, uint64(len(line)))
	}
	if isOver || strings.Contains(e.Text, "\n") {
		return fmt.Errorf("%w: log exceeds its limits", errProtocol)
	}
	out, err := o.writer("log")
	if err != nil {
		return err
	}
	if _, err := io.WriteString(out, line); err != nil {
		return fmt.Errorf("write log: %w", err)
	}
	return nil
}

// complete closes the streams of a run that has ended.
func (o *outputs) complete(end End) error {
	if o.open[o.file] != nil && end != Cancelled && end < NodeLost {
		return fmt.Errorf("%w: output %q was not closed", errProtocol, clip(o.file, 64))
	}
	var errs []error
	for name := range o.open {
		errs = append(errs, o.closeOutput(name))
	}
	return errors.Join(append(errs, o.closeOldest(0))...)
}

// abandon closes the outputs that an aborted run left open. Their contents are invalid.
func (o *outputs) abandon() {
	for _, out := range o.open {
		_ = out.Close() // the caller returns the run's own error instead
	}
	_ = o.closeOldest(0)
}

func validPath(p string) bool {
	return len(p) <= maxPath && p != "." && utf8.ValidString(p) && !strings.ContainsRune(p, 0) && fs.ValidPath(p)
}
