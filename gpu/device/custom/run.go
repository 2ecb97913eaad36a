package custom

import (
	"fmt"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

// A Device runs commands, as a device.Session does.
type Device interface {
	kernel.Device
	Free(kernel.Buffer) error
}

// Usage says what the items of a Map have needed.
type Usage struct {
	// MostFuel is the most fuel that an item has used.
	MostFuel uint32
}

// These constants control the search for a limit of fuel. A check must repeat the same commands, so they must not
// change.
const (
	firstLimit = 1 << 10
	// The first command has few items, because it may fail. Each that succeeds is followed by a larger one.
	firstItems = 1 << 10
	growth     = 4
	// A command that runs out of fuel is paid in vain, so a large Map is divided into at least this many commands.
	leastCommands = 8
	// fullDevice is about the number of items that keep a large GPU busy.
	fullDevice = 1 << 17
)

// RunJoined runs the items of m as stored jobs with version 8 of the kernel table need it, and waits for them. If one
// faults, the error is a *Fault, and the rows and cells hold the results of only some items. The commands depend on
// nothing but m and what the items compute.
func (k *Kernel) RunJoined(d Device, m *kernel.Map) (Usage, error) {
	l := &launcher{scratch: scratch{device: d}, kernel: k, request: m}
	defer l.releaseFrom(0)
	err := k.check(m, kernel.MaxCells)
	if err == nil && m.Items > 0 {
		if err = l.prepare(); err == nil {
			err = l.runAll()
		}
	}
	if _, isFault := err.(*Fault); err != nil && !isFault {
		err = fmt.Errorf("%s%w", heading(k.code, Line{}), err)
	}
	return l.usage, err
}

// runAll runs all items in a series of commands. Unless the Map sets a limit of fuel, runAll searches for a low one,
// because every item is billed for the limit. It starts from the Map's estimate or a guess. When an item runs out of
// fuel, it measures that item, raises the limit, and repeats the items whose results were lost.
func (l *launcher) runAll() error {
	m := l.request
	limit, size := uint64(m.Fuel), uint64(m.Items)
	most := size
	if m.Fuel == 0 {
		limit, most = min(uint64(m.Estimate), kernel.MaxItemFuel), max(size/leastCommands, fullDevice)
	}
	isGuess := limit == 0
	if isGuess {
		limit, size = firstLimit, firstItems
	}
	for done := uint64(0); done < uint64(m.Items); {
		size = min(size, most, kernel.MaxFLOP/kernel.ItemFLOP(uint32(limit), m.RowSize/4), kernel.MaxBytes/2/l.rowSize())
		count := min(size, uint64(m.Items)-done)
		report, err := l.launch(done, count, limit)
		if err != nil {
			return err
		}
		switch item, fault := report.Fault(); {
		case fault == 0:
			if err := l.keepCells(); err != nil {
				return err
			}
			if isGuess {
				limit, isGuess = min(limit, withMargin(report.MostFuel)), false
			}
			done, size = done+count, size*growth
		case fault.Kind() != ir.OutOfFuel || m.Fuel != 0:
			return l.kernel.explain(report, uint32(limit), l.request.RowSize)
		default:
			needed, err := l.measure(uint64(item-m.First), limit)
			if err != nil {
				return err
			}
			if l.command.Cells() == 0 { // Without cells, the results of the earlier items stand.
				done = uint64(item - m.First)
			}
			// The limit grows by at least half. That bounds the number of failures even if each item needs more than
			// the last.
			limit = min(max(withMargin(needed), limit+limit/2), kernel.MaxItemFuel)
			size, isGuess = max(count/growth, firstItems), false
		}
	}
	m.Estimate = uint32(min(limit, withMargin(uint64(l.usage.MostFuel))))
	return nil
}

func withMargin(fuel uint64) uint64 { return fuel + fuel/8 + 1 }

// measure returns the fuel of an item that needs more than limit. It runs only that item, so an endless loop is cheap.
func (l *launcher) measure(index, limit uint64) (uint64, error) {
	for {
		limit = min(limit*growth, kernel.MaxItemFuel)
		report, err := l.launch(index, 1, limit)
		switch _, fault := report.Fault(); {
		case err != nil || fault == 0:
			return report.MostFuel, err
		case fault.Kind() != ir.OutOfFuel || limit == kernel.MaxItemFuel:
			return 0, l.kernel.explain(report, uint32(limit), l.request.RowSize)
		}
	}
}

// launch runs count items from index on with a limit of fuel, and returns their report. The items work on a copy of the
// cells, so that they can run again after a fault.
func (l *launcher) launch(index, count, limit uint64) (ir.Report, error) {
	c := l.command
	c.M = uint32(count)
	c.Params[kernel.CustomFirstItem], c.Params[kernel.CustomFuel] = l.request.First+uint32(index), uint32(limit)
	if c.N > 0 {
		c.Dst.Offset += index * l.rowSize()
	}
	cmds := []kernel.Command{{Op: kernel.Fill, Dst: kernel.Operand{Buffer: c.C.Buffer}, M: 1, N: kernel.ReportSize / 4}}
	cmds = appendCopy(cmds, l.cellsCopy(), l.request.Cells, 8*c.Cells())
	if _, err := l.device.Submit(append(cmds, c)); err != nil {
		return ir.Report{}, err
	}
	var encoded [kernel.ReportSize]byte
	if err := l.device.Read(c.C.Buffer, 0, encoded[:]); err != nil {
		return ir.Report{}, err
	}
	report := operand.Report(encoded[:]).Items()
	// When a run is checked, the report comes from a provider's record and may be forged. Reject a report that could
	// keep runAll from ending.
	item, fault := report.Fault()
	if report.MostFuel > limit || fault != 0 && uint64(item-c.Params[kernel.CustomFirstItem]) >= count {
		return ir.Report{}, errImpossibleReport
	}
	l.usage.MostFuel = max(l.usage.MostFuel, uint32(report.MostFuel))
	return report, nil
}

// keepCells commits the last launch, by copying its cells back to the Map's.
func (l *launcher) keepCells() error {
	if l.command.Cells() == 0 {
		return nil
	}
	_, err := l.device.Submit(appendCopy(nil, l.request.Cells, l.cellsCopy(), 8*l.command.Cells()))
	return err
}
