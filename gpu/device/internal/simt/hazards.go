package simt

import "idlemesh/gpu/kernel"

// A hazards records the memory that the members of a batch read and write. They run in any order, so a command may join
// only if it writes nothing that they use and reads nothing that they write.
type hazards struct {
	reads, writes []kernel.Span
	unknown       bool // The batch is a copy, whose spans were not recorded, so no command may join it.
}

func (h *hazards) reset() { *h = hazards{reads: h.reads[:0], writes: h.writes[:0]} }

func (h *hazards) conflict(spans *[4]kernel.Span) bool {
	if h.unknown {
		return true
	}
	for i := range spans {
		if s := &spans[i]; overlaps(h.writes, s) || s.Written && overlaps(h.reads, s) {
			return true
		}
	}
	return false
}

func overlaps(all []kernel.Span, s *kernel.Span) bool {
	for i := range all {
		if o := &all[i]; o.Buffer == s.Buffer && o.Start < s.End && s.Start < o.End {
			return true
		}
	}
	return false
}

func (h *hazards) add(spans *[4]kernel.Span) {
	for i := range spans {
		switch s := &spans[i]; {
		case s.Written:
			h.writes = merge(h.writes, s)
		case s.Buffer != 0:
			h.reads = merge(h.reads, s)
		}
	}
}

// merge adds a span to a list. The rows of consecutive sequences are adjacent, so extending a recent span keeps the
// list short.
func merge(all []kernel.Span, s *kernel.Span) []kernel.Span {
	for i := len(all) - 1; i >= max(0, len(all)-4); i-- {
		if o := &all[i]; o.Buffer == s.Buffer && o.Start <= s.End && s.Start <= o.End {
			o.Start, o.End = min(o.Start, s.Start), max(o.End, s.End)
			return all
		}
	}
	return append(all, *s)
}
