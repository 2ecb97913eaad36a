package simt

import "cmp"

// Windows resets a GPU whose kernel runs for 2 s. A plan therefore estimates each launch for a slow GPU, which runs one
// wave of threads at a time and needs a microsecond for each step of a thread. A step is one access to memory that the
// thread waits for, or about 100 instructions. These figures are assumptions, not measurements.
const (
	waveThreads = 4096    // must match WAVE in kernels/base.cl
	maxSteps    = 1 << 18 // about a quarter of a second
)

// savedValues must match SAVED in kernels/slices.cl.
const savedValues = 36

// savedBytes is the scratch memory in which one wave keeps its state between slices.
const savedBytes = 8 * savedValues * waveThreads

func (p *Plan) stepLimit() uint64 { return cmp.Or(p.MaxSteps, maxSteps) }

func (p *Plan) waveGroups() uint64 { return waveThreads / uint64(p.GroupSize) }

// push appends the next launch, whose threads have depth d.
func (p *Plan) push(d depth) {
	p.Launches, p.depths = append(p.Launches, p.next), append(p.depths, depth{})
	p.deepen(len(p.depths)-1, d)
}

// deepen records that launch i has threads of depth d.
func (p *Plan) deepen(i int, d depth) {
	old := &p.depths[i]
	*old = depth{max(old.fixed, d.fixed), max(old.sliced, d.sliced), max(old.passes, d.passes)}
	if p.slices(*old) > 0 {
		p.saved = savedBytes
	}
}

// slices returns the number of launches over which each pass of a kernel is spread, or zero if one launch can run all.
func (p *Plan) slices(d depth) uint64 {
	limit := p.stepLimit()
	if d.sliced == 0 || d.fixed+d.sliced <= limit {
		return 0
	}
	return ceilDiv(d.sliced, limit-min(d.fixed, limit/2))
}

// isShort reports whether the launches of a fast path can stay within the limit. No fast kernel has slices.
func (p *Plan) isShort(fast string) bool { return p.depthOf(fast).fixed <= p.stepLimit() }

// split replaces each launch that would exceed the limit by several, which compute the same bits. A wide grid is cut
// between waves. If a single wave is too long, its loops are cut into slices.
func (p *Plan) split() {
	p.whole, p.Launches = p.Launches, p.whole[:0]
	for i, l := range p.whole {
		d, groups := p.depths[i], l.Groups
		waves, parts := max(1, p.stepLimit()/max(1, d.fixed+d.sliced)), uint64(1)
		if slices := p.slices(d); slices > 0 {
			l.Args.Slices, l.Args.Saved, parts = uint32(slices), uint32(ceilDiv(p.scratch, 16)), slices*d.passes
		}
		for ; groups > 0; groups -= l.Groups {
			l.Groups = min(groups, waves*p.waveGroups())
			for part := range parts {
				l.Args.Slice = uint32(part)
				p.Launches = append(p.Launches, l)
			}
			l.Args.FirstWave += uint32(waves)
		}
	}
}
