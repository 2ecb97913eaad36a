package custom

import (
	"cmp"
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/wasm"
	"idlemesh/gpu/kernel"
)

// A Fault is the error of the first item that has not finished. Guests can read its text, so that must not change.
type Fault struct {
	Item uint32
	// Map is the number of the Maps that a Queue has got before that of the item.
	Map  int
	text string
}

func (f *Fault) Error() string { return f.text }

// explain describes the first fault of a report, whose command had a limit of fuel.
func (k *Kernel) explain(report ir.Report, limit, rowSize uint32) *Fault {
	item, fault := report.Fault()
	at := lineOf(k.code, wasm.Offsets(k.sites, fault.Site()))
	var cause string
	switch fault.Kind() {
	case ir.OutOfFuel:
		cause = fmt.Sprintf("it needs more fuel than the limit of %d; raise that, or leave it to the host", limit)
		if limit == kernel.MaxItemFuel {
			cause = fmt.Sprintf("it has not ended after %d units of fuel, which is the most for an item; "+
				"look for an endless loop, or divide the work among more items", limit)
		}
	case ir.Unreachable:
		cause = cmp.Or(at.Reason, "it has panicked or aborted")
	case ir.BadRead:
		cause = "it reads outside its inputs, its row, its stack and its constants; check the index"
	case ir.BadWrite:
		cause = "it writes outside its row and its stack; check the index"
		if rowSize == 0 {
			cause = "it writes outside its stack, and its row has no bytes; set the size of a row, or check the index"
		}
	case ir.Misaligned:
		cause = "it uses an address that is not aligned for its type"
	case ir.DivisionByZero:
		cause = "integer division by zero"
	case ir.Overflow:
		cause = "the result of a division or a conversion does not fit in its integer"
	case ir.BadCell:
		cause = "an accumulator has no cell with that index"
	default:
		cause = "the device has refused the kernel"
	}
	return &Fault{Item: item, text: fmt.Sprintf("%sitem %d: %s", heading(k.code, at), item, cause)}
}
