package guest

import (
	"bufio"
	"encoding/binary"
	"io"
	"os"
	"strconv"
)

// These names form the protocol of a PartialCheck. A module supports it if its binary contains CheckSeedVariable.
const (
	CheckSeedVariable    = "MESH_CHECK_SEED"    // set only in such a run; the seed of the draw, in decimal
	CheckBackendVariable = "MESH_CHECK_BACKEND" // the backend of the device that ran the task

	ClaimedDir     = "/in/.claimed"
	ClaimedOutputs = ClaimedDir + "/out" // the task's /out
	// ClaimedExchanges holds a service's requests and responses in turn, each after its size as a little-endian uint32.
	ClaimedExchanges = ClaimedDir + "/exchanges"

	CheckedMetric = "checked_parts"
	WrongMetric   = "wrong_parts"
)

// A PartialCheck is a run in which a gateway asks a module to examine some of an earlier task's results, because it
// cannot repeat the whole task in time. The run has the task's arguments and inputs, and the results in ClaimedDir.
type PartialCheck struct {
	// Backend is what GPUBackend returned in the task.
	Backend string

	seed           uint64
	checked, wrong int
}

// Checking returns the check that this run is, or nil in an ordinary run. A module that calls it must be able to verify
// each part of its work, such as a request or a sample, without the others.
func Checking() *PartialCheck {
	seed, err := strconv.ParseUint(os.Getenv(CheckSeedVariable), 10, 64)
	if err != nil {
		return nil
	}
	c := &PartialCheck{seed: seed}
	if backend := os.Getenv(CheckBackendVariable); backend == "cuda" || backend == "opencl" {
		c.Backend = backend
	}
	return c
}

// Draw returns the indexes of the parts to examine, in random order. They are 4 % of all parts, but at least 8 and at
// most 64. The largest draw finds a fault in one part of ten with a probability of 99.9 %.
func (c *PartialCheck) Draw(parts int) []int {
	n, seen := min(parts, max(8, min(parts/25, 64))), map[int]bool{}
	drawn := make([]int, 0, n)
	for len(drawn) < n {
		if i := int(c.random() % uint64(parts)); !seen[i] {
			drawn, seen[i] = append(drawn, i), true
		}
	}
	return drawn
}

// The random method is SplitMix64. Importing math/rand would add its start-up to the bill of every module.
func (c *PartialCheck) random() uint64 {
	c.seed += 0x9e3779b97f4a7c15
	z := (c.seed ^ c.seed>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// Exchanges calls yield with each request that the task received and the response that it sent, until yield returns
// false.
func (*PartialCheck) Exchanges(yield func(request, response []byte) bool) error {
	f, err := os.Open(ClaimedExchanges)
	if err != nil {
		return err
	}
	defer f.Close()
	for r := bufio.NewReaderSize(f, 64<<10); ; {
		request, err := readMessage(r)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if response, err := readMessage(r); err != nil || !yield(request, response) {
			return err
		}
	}
}

func readMessage(r io.Reader) ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	b := make([]byte, binary.LittleEndian.Uint32(size[:]))
	_, err := io.ReadFull(r, b)
	return b, err
}

// Report counts an examined part. The counts so far decide the check if the run reaches its time limit.
func (c *PartialCheck) Report(right bool) {
	c.checked++
	if !right {
		c.wrong++
	}
	Metric(CheckedMetric, float64(c.checked))
	Metric(WrongMetric, float64(c.wrong))
}
