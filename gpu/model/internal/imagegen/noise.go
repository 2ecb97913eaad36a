package imagegen

import "math"

// A generator draws the numbers of a torch.Generator on a CPU, so that a seed gives the image that it gives in
// diffusers. It is the Mersenne Twister MT19937.
type generator struct {
	state [stateWords]uint32
	next  int
}

const stateWords = 624

// newGenerator uses only the low 32 bits of a seed, as PyTorch does.
func newGenerator(seed uint64) *generator {
	g := &generator{next: stateWords}
	g.state[0] = uint32(seed)
	for i := 1; i < stateWords; i++ {
		previous := g.state[i-1]
		g.state[i] = 1812433253*(previous^previous>>30) + uint32(i)
	}
	return g
}

func (g *generator) twist() {
	const shift, highBit, matrix = 397, 1 << 31, 0x9908b0df
	for i := range g.state {
		y := g.state[i]&highBit | g.state[(i+1)%stateWords]&^highBit
		g.state[i] = g.state[(i+shift)%stateWords] ^ y>>1 ^ y&1*matrix
	}
	g.next = 0
}

// uniform returns a multiple of 2^-24 that is below 1.
func (g *generator) uniform() float32 {
	if g.next == stateWords {
		g.twist()
	}
	y := g.state[g.next]
	g.next++
	y ^= y >> 11
	y ^= y << 7 & 0x9d2c5680
	y ^= y << 15 & 0xefc60000
	y ^= y >> 18
	return float32(y&(1<<24-1)) / (1 << 24)
}

// blockLen is the number of normal values that PyTorch computes together.
const blockLen = 16

// normal returns what torch.randn does for n float32 elements, apart from rounding. PyTorch has another algorithm for
// fewer than blockLen.
func (g *generator) normal(n int) []float32 {
	values := make([]float32, max(n, blockLen))
	g.fill(values)
	for at := 0; at+blockLen <= len(values); at += blockLen {
		boxMuller(values[at:][:blockLen])
	}
	if len(values)%blockLen != 0 { // The last block is drawn again, and overlaps the one before it.
		last := values[len(values)-blockLen:]
		g.fill(last)
		boxMuller(last)
	}
	return values[:n]
}

func (g *generator) fill(values []float32) {
	for i := range values {
		values[i] = g.uniform()
	}
}

// boxMuller turns uniform values into normal ones. It pairs each of the first half with one of the second.
func boxMuller(block []float32) {
	const half = blockLen / 2
	for i := range half {
		radius := math.Sqrt(-2 * math.Log(1-float64(block[i])))
		sin, cos := math.Sincos(2 * math.Pi * float64(block[half+i]))
		block[i] = float32(radius * cos)
		block[half+i] = float32(radius * sin)
	}
}
