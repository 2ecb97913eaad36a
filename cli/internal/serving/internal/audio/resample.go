package audio

import "math"

const (
	zeroCrossings = 24   // of the sinc function on each side
	tableSteps    = 256  // between two zero crossings
	rolloff       = 0.96 // puts most of the transition band below the Nyquist frequency
)

// A resampler converts a stream by band-limited interpolation with a Blackman-windowed sinc.
type resampler struct {
	from, to int64
	cutoff   float64   // as a fraction of the input's Nyquist frequency
	radius   int64     // of the filter, in input samples
	table    []float64 // one half of the filter
	input    []float32
	first    int64 // position of input[0] in the stream
	produced int64
}

func newResampler(from, to int) *resampler {
	r := &resampler{from: int64(from), to: int64(to), cutoff: rolloff * min(1, float64(to)/float64(from))}
	r.radius, r.table = int64(zeroCrossings/r.cutoff)+1, make([]float64, (zeroCrossings+2)*tableSteps)
	r.table[0] = 1
	for i := 1; i < zeroCrossings*tableSteps; i++ {
		x := math.Pi * float64(i) / tableSteps
		r.table[i] = math.Sin(x) / x * (0.42 + 0.5*math.Cos(x/zeroCrossings) + 0.08*math.Cos(2*x/zeroCrossings))
	}
	return r
}

// write takes the next input samples, and emits the output samples that no later input affects.
func (r *resampler) write(samples []float32, last bool, emit func(float32)) {
	if r.from == r.to {
		for _, v := range samples {
			emit(v)
		}
		return
	}
	r.input = append(r.input, samples...)
	end := r.first + int64(len(r.input))
	for ; ; r.produced++ {
		centre, fraction := r.produced*r.from/r.to, float64(r.produced*r.from%r.to)/float64(r.to)
		if centre >= end || !last && centre+r.radius >= end {
			unneeded := min(max(centre-r.radius, r.first), end) - r.first
			r.input, r.first = append(r.input[:0], r.input[unneeded:]...), r.first+unneeded
			return
		}
		sum := 0.0
		for i := max(centre-r.radius+1, r.first); i <= min(centre+r.radius, end-1); i++ {
			at := math.Abs(float64(i-centre)-fraction) * r.cutoff * tableSteps
			step := int(at)
			sum += float64(r.input[i-r.first]) * (r.table[step] + (at-float64(step))*(r.table[step+1]-r.table[step]))
		}
		emit(float32(sum * r.cutoff))
	}
}
