package specialize

import "idlemesh/gpu/device/internal/custom/ir"

// Tentative returns a faster form of a result of Program, or nil if that is too large. The launch must know
// the size of a row.
//
// The result may have further faults, and an item with any fault leaves its row undefined. It suits a caller that runs
// such an item again by other means.
func Tentative(p *ir.Program, launch Launch) *ir.Program {
	q := p.Clone()
	expectStack(q)
	promoteRow(q, uint32(launch.Uniforms[ir.RowSize]))
	q = specialized(q, launch, findIndices)
	if q != nil {
		q.DeferNaNs()
		mergeChecks(q)
		q.RemoveDeadCode()
	}
	return q
}
