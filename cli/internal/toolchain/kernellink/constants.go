package kernellink

import (
	"slices"

	"idlemesh/sandbox/wasmbin"
)

// maxConstants is the format's limit on a kernel's constants, in bytes.
const maxConstants = 256 << 10

// The format pads the constants with zeros, to a start and an end that are multiples of these sizes. Padding must not
// cover other data, which a kernel would then read as zeros.
const startAlignment, endAlignment = 8, 4

// readOnlyData returns the segment in which the linker has put the module's constants. It is empty if there are none.
func readOnlyData(listing *wasmbin.Listing) (wasmbin.Segment, *Refusal) {
	var found wasmbin.Segment
	for _, s := range listing.Segments {
		switch s.Name {
		case "":
			return found, &Refusal{
				Cause: "the module has lost its names, so its constants cannot be told from its variables",
				Next:  "do not strip the module or run wasm-opt on it; clang runs that if its command for linking has -O",
			}
		case ".rodata":
			found = s
		}
	}
	end := int(found.Address) + len(found.Data)
	for _, s := range listing.Segments {
		if partial := end % endAlignment; partial > 0 && int(s.Address) >= end && int(s.Address) < end-partial+endAlignment {
			found.Data = found.Data[:max(0, len(found.Data)-partial)]
			break
		}
	}
	return found, nil
}

func contains(s wasmbin.Segment, address uint32) bool { return address-s.Address < uint32(len(s.Data)) }

// neededPart returns the read-only data to include in the kernel: all of it, if that is within maxConstants. Otherwise
// it returns the contiguous range that covers most of the addresses in the kernel's code. Reading data outside that
// range faults, so a wrong guess never gives a wrong result.
func (k *kernel) neededPart(data wasmbin.Segment) wasmbin.Segment {
	if len(data.Data) <= maxConstants {
		return data
	}
	offsets := k.offsetsInto(data)
	if len(offsets) == 0 {
		return wasmbin.Segment{}
	}
	// The range starts a margin before an address, because the code may read below it. A compiler can fold an index
	// into a table's address.
	const margin = 4 << 10
	start, most := 0, 0
	for i, offset := range offsets {
		from := max(0, offset-margin)
		if end, _ := slices.BinarySearch(offsets, from+maxConstants); end-i > most {
			start, most = from, end-i
		}
	}
	start = min(start, len(data.Data)-maxConstants)
	start += -(int(data.Address) + start) & (startAlignment - 1)
	part := data.Data[start:min(start+maxConstants, len(data.Data))]
	return wasmbin.Segment{Address: data.Address + uint32(start), Data: part}
}

// offsetsInto treats every number in the kernel's code as a possible address. It returns the sorted offsets of those
// that lie within the segment.
func (k *kernel) offsetsInto(data wasmbin.Segment) (offsets []int) {
	for _, f := range k.functions {
		for _, in := range f.code {
			mayBeAddress := in.Opcode == opI32Const || opFirstLoad <= in.Opcode && in.Opcode <= opLastStore
			if mayBeAddress && contains(data, in.Operand) {
				offsets = append(offsets, int(in.Operand-data.Address))
			}
		}
	}
	slices.Sort(offsets)
	return slices.Compact(offsets)
}
