package roofline

// A Card has NVIDIA's published figures for a GPU.
type Card struct {
	Name       string
	Capability int // 10 × major + minor
	SMs        float64
	Clock      float64 // the boost clock, in Hz
	Bandwidth  float64 // of the memory, in bytes per second
	L2         float64 // bytes
}

// Cards lists the GPUs for which estimates are published.
func Cards() []Card {
	return []Card{
		{"T4", 75, 40, 1.59e9, 320e9, 4 << 20},
		{"RTX 3060", 86, 28, 1.78e9, 360e9, 3 << 20},
		{"RTX 3090", 86, 82, 1.70e9, 936e9, 6 << 20},
		{"RTX 4090", 89, 128, 2.52e9, 1008e9, 72 << 20},
		{"RTX 5090", 120, 170, 2.41e9, 1792e9, 96 << 20},
		{"A100-SXM4-80GB", 80, 108, 1.41e9, 2039e9, 40 << 20},
		{"H200", 90, 132, 1.83e9, 4814e9, 50 << 20},
	}
}

// achieved returns the share of the model's speed that the card reaches. Only the H200 has been measured.
func (c Card) achieved() float64 {
	if c.Name == "H200" {
		return 0.73
	}
	return 1
}

// These figures are assumptions for every card, not measurements.
const (
	launchSeconds = 3e-6
	// usableBandwidth is the share of the memory's bandwidth that a kernel can reach.
	usableBandwidth = 0.9
	// l2BytesPerCycle is the bandwidth of the L2 cache for each SM.
	l2BytesPerCycle = 16

	// These latencies are in cycles. nearLatency covers shared memory, the L1 cache and the special function units.
	nearLatency   = 30
	l2Latency     = 250
	memoryLatency = 600
)

// An smLimits describes the SM of a generation.
type smLimits struct {
	groups      int // resident work-groups of 256 threads
	sharedBytes int
	reserved    int // bytes of shared memory that the driver takes for each work-group
	rates       pipes
	halfCost    float64 // of a binary16 multiply-add with a float32 sum, in those of int8
}

func (c Card) sm() smLimits {
	const t4, a100, h200 = 75, 80, 90
	switch c.Capability {
	case t4:
		return smLimits{4, 64 << 10, 0, pipes{issue: 4, float: 2, logic: 2, special: 0.5, loadStore: 0.5, tensor: 1024}, 2}
	case a100:
		rates := pipes{issue: 4, float: 2, logic: 2, special: 0.5, loadStore: 1, tensor: 2048}
		return smLimits{8, 164 << 10, 1 << 10, rates, 2}
	case h200: // The instruction mma.sync reaches 63 % of the peak of the tensor cores.
		rates := pipes{issue: 4, float: 4, logic: 2, special: 0.5, loadStore: 1, tensor: 0.63 * 4096}
		return smLimits{8, 228 << 10, 1 << 10, rates, 2}
	}
	// GeForce cards run binary16 at half speed if the sums are float32.
	rates := pipes{issue: 4, float: 4, logic: 2, special: 0.5, loadStore: 1, tensor: 1024}
	return smLimits{6, 100 << 10, 1 << 10, rates, 4}
}
