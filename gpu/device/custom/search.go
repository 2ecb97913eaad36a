package custom

import (
	"cmp"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

// This file finds a limit of fuel for a kernel with loops. The limit is not billed. It bounds the time of a command,
// and keeps an endless loop from running in many items at once.

const (
	firstSearchLimit = 1 << 14
	// A limit is up to this many times the most fuel that an item is known to need.
	headroom = 4
)

// A search runs the items of one Map.
type search struct {
	*plan
	queue *Queue
	// The backups hold the rows and the sums that the current launch may change. Minima and maxima need none, because a
	// second run of an item offers them all that its first has offered.
	rows, sums kernel.Operand
}

// search runs the items in launches of growing sizes. If an item runs out of fuel, it undoes that launch, measures the
// item alone, and goes on with a higher limit.
func (q *Queue) search(p *plan) error {
	if slices.ContainsFunc(q.loaded, func(k *loadedKernel) bool { return len(k.launches) > 0 }) {
		if err := q.flush(); err != nil || q.fault != nil {
			return err
		}
	}
	defer q.releaseFrom(len(q.buffers))
	s, m := search{plan: p, queue: q}, p.request
	items, known := uint64(m.Items), uint64(cmp.Or(p.kernel.estimate, min(m.Estimate, kernel.MaxItemFuel)))
	// A launch that runs out of fuel is paid in vain, so a large Map is divided, unless copying its cells costs more.
	most := min(items, max(items/leastCommands, fullDevice, m.CellCount()))
	if err := s.allocateBackups(most); err != nil {
		return err
	}
	size, limit, used := most, s.limitFor(known, most), uint64(0)
	if known == 0 {
		size, limit = firstItems, firstSearchLimit
	}
	for done := uint64(0); done < items; {
		count := p.fit(done, min(size, most), limit)
		report, err := s.try(done, count, limit)
		if err != nil {
			return err
		}
		used = max(used, report.MostFuel)
		item, fault := report.Fault()
		if fault.Kind() == ir.OutOfFuel && limit < kernel.MaxItemFuel {
			if report, err = s.measure(uint64(item-m.First), limit); err != nil {
				return err
			}
			// The limit at least doubles, which bounds the number of failures even if each item needs more than the last.
			limit = min(max(s.limitFor(report.MostFuel, most), 2*limit), kernel.MaxItemFuel)
			size, count = max(count/growth/growth, firstItems/growth), 0
		}
		if report.FirstFault != 0 {
			q.note(report)
			return q.flush() // The commands that undo the last attempt need the backups, which are freed next.
		}
		done, size = done+count, min(size*growth, most)
	}
	// The estimate falls slowly, because light and heavy Maps of one kernel often alternate.
	m.Estimate = uint32(max(used, known-known/4, 1))
	p.kernel.estimate = m.Estimate
	return nil
}

// limitFor returns the limit for items that need some fuel. It has as much headroom as lets so many items be one
// launch.
func (s *search) limitFor(fuel, items uint64) uint64 {
	return min(max(withMargin(fuel), min(headroom*fuel, kernel.MaxFLOP/2/items)), kernel.MaxItemFuel)
}

func (s *search) allocateBackups(items uint64) error {
	var rows uint64
	if s.request.KeepsRows {
		rows = items * uint64(s.request.RowSize)
	}
	size := rows + 8*uint64(s.request.Sums)
	if size == 0 {
		return nil
	}
	b, err := s.queue.alloc(size)
	s.rows, s.sums = words(b, 0), words(b, rows)
	return err
}

// try runs some items, and undoes that if one of them runs out of fuel.
func (s *search) try(index, count, limit uint64) (report outcome, err error) {
	if err = s.backUp(index, count, s.queue.copy); err != nil {
		return report, err
	}
	if err = s.queue.launch(s.plan, index, count, limit); err != nil {
		return report, err
	}
	if report, err = s.queue.submit(); err != nil {
		return report, err
	}
	if _, fault := report.Fault(); fault.Kind() == ir.OutOfFuel {
		err = s.undo(index, count)
	}
	return report, err
}

// backUp calls move with the backup and the place of all that some items may change, and that a second run needs.
func (s *search) backUp(index, count uint64, move func(backup, place kernel.Operand, size uint64) error) error {
	if m := s.request; m.KeepsRows {
		place := words(m.Rows.Buffer, m.Rows.Offset+index*uint64(m.RowSize))
		if err := move(s.rows, place, count*uint64(m.RowSize)); err != nil {
			return err
		}
	}
	return move(s.sums, s.launch.A, 8*uint64(s.request.Sums))
}

func (s *search) undo(index, count uint64) error {
	return s.backUp(index, count, func(backup, place kernel.Operand, size uint64) error {
		return s.queue.copy(place, backup, size)
	})
}

// measure returns the report of an item that needs more than limit, and leaves no trace of it. It runs only that item,
// so an endless loop is cheap.
func (s *search) measure(index, limit uint64) (report outcome, err error) {
	for {
		limit = min(limit*growth, kernel.MaxItemFuel)
		report, err = s.try(index, 1, limit)
		switch _, fault := report.Fault(); {
		case err == nil && fault == 0:
			return report, s.undo(index, 1)
		case err != nil || fault.Kind() != ir.OutOfFuel || limit == kernel.MaxItemFuel:
			return report, err
		}
	}
}
