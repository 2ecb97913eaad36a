package audio

import "math"

const (
	// mixerMemory is the number of frames over which a mixer compares energies, which is about a second.
	mixerMemory = 1 << 15
	// cancellation is the ratio of the energy of the channels' sum to the sum of their energies below which they count as
	// cancelling each other. The ratio is 1 for unrelated channels, 2 for two equal ones, and 0 for opposite ones.
	cancellation = 0.25
	// switchMargin is how many times as much energy a channel needs to replace the chosen one. Opposite channels are
	// equally loud, and each switch between them would click.
	switchMargin = 2
)

// A mixer turns interleaved channels into one. It takes their mean, or the loudest channel while they cancel each
// other, as they do if a microphone or a cable is wired in reverse. The zero value is usable.
type mixer struct {
	// The samples field holds the next block, which the decoder appends.
	samples []float64

	energies  []float64 // of each channel, with exponential decay
	sumEnergy float64
	loudest   int
}

// mix appends one sample to dst for each frame of the block, and empties the block.
func (m *mixer) mix(dst []float32, channels int) []float32 {
	block := m.samples
	m.samples = m.samples[:0]
	cancels := channels > 1 && m.cancels(block, channels)
	for ; len(block) >= channels; block = block[channels:] {
		v := block[m.loudest%channels]
		if !cancels {
			v = sum(block[:channels]) / float64(channels)
		}
		dst = append(dst, float32(v))
	}
	return dst
}

// cancels adds a block to the energies, and reports whether the channels cancel each other.
func (m *mixer) cancels(block []float64, channels int) bool {
	if len(m.energies) != channels {
		m.energies, m.sumEnergy, m.loudest = make([]float64, channels), 0, 0
	}
	decay := math.Exp(-float64(len(block)/channels) / mixerMemory)
	m.sumEnergy *= decay
	for c := range m.energies {
		m.energies[c] *= decay
	}
	for ; len(block) >= channels; block = block[channels:] {
		all := sum(block[:channels])
		m.sumEnergy += all * all
		for c, v := range block[:channels] {
			m.energies[c] += v * v
		}
	}
	for c, energy := range m.energies {
		if energy > switchMargin*m.energies[m.loudest] {
			m.loudest = c
		}
	}
	return m.sumEnergy < cancellation*sum(m.energies)
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}
