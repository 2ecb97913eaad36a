package machine

import "idlemesh/gpu/kernel"

// A Target says which hardware the commands should suit. The zero value is a CPU.
type Target struct {
	// GPU asks for few and large commands. It changes no result.
	GPU bool
	// Kernels is the version of the kernel table that ONNX's operators may use.
	Kernels kernel.Version
	// Int8 makes large linear layers compute in int8.
	Int8 bool
	// Half asks for 16 bits in every node, and Autocast in those with the attribute half.
	Half, Autocast bool
}

// TileLen returns the number of elements that a sequence of kernels should work on at a time. On a CPU they then stay
// in the cache between the kernels. On a GPU each kernel takes much longer than its launch.
func (t Target) TileLen() int {
	if t.GPU {
		return 1 << 23
	}
	return 1 << 19
}

// ScoresLen returns the number of attention scores to work on at a time. On a CPU it is half of TileLen, because the
// backward pass keeps two tiles of scores in the cache.
func (t Target) ScoresLen() int {
	if t.GPU {
		return t.TileLen()
	}
	return t.TileLen() / 2
}

// gpuCommandFLOP is the most that one command for a GPU may cost. It is about a millisecond on a mid-range one.
const gpuCommandFLOP = kernel.MaxFLOP / 4

// mostOutputs returns how many dot products of the given length one command may compute. It leaves room for an
// activation within the limit of a command list.
func (t Target) mostOutputs(depth int) int {
	if t.GPU {
		return gpuCommandFLOP / (2*depth + kernel.ExpFLOP)
	}
	return kernel.MaxFLOP / 16 / (2 * depth)
}

// sdpaCommandFLOP returns the most that one command of attention may cost. It is four times the limit for a matmul.
func (t Target) sdpaCommandFLOP() uint64 {
	if t.GPU {
		return kernel.MaxFLOP
	}
	return kernel.MaxFLOP / 4
}

// scaledCommandFLOP returns the most that one command of a block-scaled matmul may cost.
func (t Target) scaledCommandFLOP(op kernel.Op) int {
	if t.GPU {
		return kernel.RotatedListFactor / op.IntegerBytes() * kernel.MaxFLOP
	}
	return kernel.MaxFLOP / 4
}
