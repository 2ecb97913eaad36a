package engine

import (
	"cmp"
	"math"
	"slices"
)

// Clock IDs, numbered as in WASI.
const (
	clockRealtime = iota
	clockMonotonic
	clockProcess
	clockThread
)

// clock returns the current time of a WASI clock, in nanoseconds. The CPU-time clocks report the fuel used, so they
// do not advance during a sleep.
func (r *run) clock(id uint32) (uint64, errno) {
	switch id {
	case clockRealtime:
		return uint64(r.now()), 0
	case clockMonotonic:
		return uint64(r.monotonic()), 0
	case clockProcess, clockThread:
		return r.fuel.used(), 0
	}
	return 0, errnoINVAL
}

func clockTime(c call) errno {
	now, e := c.r.clock(c.u32(0))
	if e != 0 {
		return e
	}
	return c.put(2, now)
}

func clockResolution(c call) errno {
	if _, e := c.r.clock(c.u32(0)); e != 0 {
		return e
	}
	return c.put(1, uint64(tick))
}

// Subscription types of poll_oneoff.
const (
	waitClock = iota
	waitRead
	waitWrite
)

// Sizes in bytes of the poll_oneoff structures in guest memory.
const (
	subscriptionSize = 48
	eventSize        = 32
)

const (
	never       = math.MaxUint64
	longestWait = 1 << 61 // nanoseconds; above any time limit, but too small to overflow a clock
)

// An event is the eventual result of a subscription.
type event struct {
	userdata uint64
	kind     byte
	errno    errno
	bytes    uint64 // bytes available for reading
	after    uint64 // nanoseconds until the event is due, or a sentinel value if it can never fire
}

// poll implements poll_oneoff. It sleeps until the first subscription is due and reports all that are due by then.
// Readiness never depends on anything external, so every run gets the same events. If no subscription could ever
// fire, all are reported immediately with their errors.
func poll(c call) errno {
	n := c.u32(2)
	if n == 0 {
		return errnoINVAL
	}
	in, e1 := c.bytes(0, n*subscriptionSize)
	out, e2 := c.bytes(1, n*eventSize)
	count, e3 := c.bytes(3, 4)
	if e := cmp.Or(e1, e2, e3); e != 0 {
		return e
	}
	// Read all subscriptions first, because the guest's input and output arrays may overlap.
	events, first := make([]event, 0, 4), uint64(never)
	for s := range slices.Chunk(in, subscriptionSize) {
		ev := event{userdata: le.Uint64(s), kind: s[8]}
		switch ev.kind {
		case waitClock:
			ev.after, ev.errno = c.r.until(le.Uint32(s[16:]), le.Uint64(s[24:]), le.Uint16(s[40:]))
		case waitRead, waitWrite:
			c.fs.readiness(le.Uint32(s[16:]), &ev)
		default:
			return errnoINVAL
		}
		events, first = append(events, ev), min(first, ev.after)
	}
	if first != never {
		c.r.sleep(int64(first))
	}
	events = slices.DeleteFunc(events, func(ev event) bool { return ev.after > first })
	for i, ev := range events {
		for k, word := range [...]uint64{ev.userdata, uint64(ev.errno) | uint64(ev.kind)<<16, ev.bytes, 0} {
			le.PutUint64(out[i*eventSize+8*k:], word)
		}
	}
	le.PutUint32(count, uint32(len(events)))
	return 0
}

// until returns how long it is until a timer is due.
func (r *run) until(clock uint32, timeout uint64, flags uint16) (uint64, errno) {
	const absolute = 1
	now, e := r.clock(clock)
	switch {
	case e != 0 || flags > absolute:
		return 0, errnoINVAL
	case clock > clockMonotonic:
		return 0, errnoNOTSUP
	case flags == absolute:
		timeout -= min(timeout, now)
	}
	return min(timeout, longestWait), 0
}

// readiness fills in the poll event for a descriptor. Files are always ready. Stdin is ready only for reading, and
// stdout and stderr only for writing.
func (f *fileSystem) readiness(fd uint32, ev *event) {
	d, e := f.descriptor(fd, rightPoll)
	ev.errno = e
	if e != 0 {
		return
	}
	switch o, isFile := d.open.(*openFile); {
	case isFile && ev.kind == waitRead:
		ev.bytes = uint64(max(o.node.size-o.pos, 0))
	case d.node == nil && (ev.kind == waitRead && !d.may(rightRead) || ev.kind == waitWrite && !d.may(rightWrite)):
		ev.after, ev.errno = never, errnoBADF
	}
}
