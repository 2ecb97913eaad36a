package lanes

import (
	"context"
	"time"
)

// The widths array lists the numbers of parallel connections (lanes) that the tuner chooses from.
var widths = [...]int{1, 4, 16, 48}

const (
	minSpeedup = 1.3 // factor by which throughput must improve to justify more lanes
	minPause   = 12  // measurements between trials; doubles after each failed trial
	maxPause   = 200
	// minRate is a throughput threshold, in bytes per lane and round trip. Below it, the path is limited by bandwidth
	// rather than by loss, so more lanes would only compete with each other.
	minRate = 4000
)

// A tuner finds the smallest lane count with near-maximal throughput by hill climbing. It adds lanes while throughput
// improves, and then periodically tries one step up or down, because network conditions change.
type tuner struct {
	step     int     // current index into widths
	trial    int     // +1 or -1 while a step up or down is being tried
	baseline float64 // throughput before the trial
	down     bool    // whether the next trial steps down
	wait     int     // measurements left until the next trial
	pause    int
}

// next takes the throughput at the current width, in bytes per round trip, and returns the width to use next.
func (t *tuner) next(rate float64) int {
	switch trial := t.trial; {
	case trial > 0 && rate < minSpeedup*t.baseline, trial < 0 && t.baseline >= minSpeedup*rate:
		t.step -= trial
		t.endTrials(trial > 0 && t.pause == 0)
	case t.wait > 0:
		t.wait--
	case t.down && t.step == 0, !t.down && t.step == len(widths)-1:
		t.endTrials(false)
	case !t.down && rate < minRate*float64(widths[t.step]):
		if t.step > 0 {
			t.endTrials(false)
		}
	default:
		t.trial, t.baseline = 1, rate
		if t.down {
			t.trial = -1
		}
		t.step += t.trial
	}
	return widths[t.step]
}

// endTrials stops experimenting with the number of lanes, and doubles the pause before the next experiment. If the
// argument is true, there is no pause. That is used after the first failed experiment, whose baseline is unreliable
// because a new connection is briefly faster than usual.
func (t *tuner) endTrials(again bool) {
	t.trial, t.pause = 0, min(max(2*t.pause, minPause), maxPause)
	if !again {
		t.down, t.wait = !t.down, t.pause
	}
}

// Dial returns the dialling side of a stream that starts with the given lane (connection), on a path with the given
// round-trip time. The open callback must return an additional lane that the peer passes to Carry. Errors from that
// callback are harmless.
func Dial(first Lane, rtt time.Duration, open func(context.Context) (Lane, error)) *Stream {
	s := newStream(first, true)
	s.running.Go(func() { s.tune(max(rtt, 50*time.Millisecond), open) })
	return s
}

func (s *Stream) tune(rtt time.Duration, open func(context.Context) (Lane, error)) {
	sleep := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-s.writable.Done():
			return false
		}
	}
	var t tuner
	var retire []func() // one cancel function per additional lane
	for {
		before, trips := s.transferred.Load(), 0
		// Measure for enough round trips and bytes to get a meaningful throughput sample.
		for ; trips < 3 || s.transferred.Load()-before < int64(3+len(retire))*chunkSize; trips++ {
			if !sleep(rtt) {
				return
			}
		}
		more := t.next(float64(s.transferred.Load()-before)/float64(trips)) - 1
		if more == len(retire) {
			continue
		}
		for ; len(retire) > more; retire = retire[:len(retire)-1] {
			retire[len(retire)-1]()
		}
		for len(retire) < more {
			wanted, cancel := context.WithCancel(context.Background())
			retire = append(retire, cancel)
			s.running.Go(func() { s.runExtraLane(wanted, open) })
		}
		sleep(5 * rtt / 2) // wait for the handshake, the peer's acceptance and the first chunks
	}
}

// runExtraLane opens an additional lane and uses it until the given context is cancelled. The lane is counted as a
// source of data even before it is open, because the peer may already have sent data on it.
func (s *Stream) runExtraLane(wanted context.Context, open func(context.Context) (Lane, error)) {
	s.mu.Lock()
	s.readers++
	s.mu.Unlock()
	var l *lane
	if c, err := open(s.readable); err == nil {
		l = s.add(c)
	}
	s.endReading(nil)
	if l != nil {
		defer context.AfterFunc(wanted, l.retire)()
		s.run(l)
	}
}
