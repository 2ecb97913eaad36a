package engine

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
)

// submitInVersion submits cmds to the run's device. A kernel, a type or a flag that is newer than the run's version of
// the table is refused exactly as by a node that lacks it, so that a module cannot behave differently on nodes of two
// releases.
func (r *run) submitInVersion(cmds []kernel.Command) (kernel.Event, error) {
	i := indexOfOp(cmds, func(op kernel.Op) bool { return !r.spec.Kernels.Has(op) })
	if j := indexOfNewerFeature(cmds, r.spec.Kernels); j >= 0 && (i < 0 || j < i) {
		if hasNewerFlag(&cmds[j], r.spec.Kernels) {
			return refuseNewerFlag(r.life.acc.Submit, cmds, j)
		}
		return refuseNewerType(r.life.acc.Submit, r.spec.Kernels, cmds, j)
	}
	if i < 0 || kernel.Find(cmds[i].Op) == nil {
		selectArithmetic(cmds, r.spec.Kernels)
		return r.life.acc.Submit(cmds)
	}
	// The device still validates the list, because an error in an earlier command takes precedence.
	op := cmds[i].Op
	cmds[i].Op = 0
	ev, err := r.life.acc.Submit(cmds)
	const unknown = "no kernel has number "
	if err != nil && strings.HasSuffix(err.Error(), unknown+"0") {
		err = errors.New(fmt.Sprint(strings.TrimSuffix(err.Error(), "0"), uint16(op)))
	}
	return ev, err
}

// selectArithmetic sets the flags by which a device gives commands the arithmetic that they have in version v.
func selectArithmetic(cmds []kernel.Command, v kernel.Version) {
	for i := range cmds {
		switch c := &cmds[i]; {
		case c.Op.IsScaled() && !v.IsGuarded():
			c.Flags |= kernel.Unguarded
		case isSDPA(c.Op) && v.IsGuarded():
			c.Flags &^= kernel.HalfScores
		}
	}
}

func isSDPA(op kernel.Op) bool { return op == kernel.SDPA || op == kernel.SDPABack }

// indexOfNewerFeature returns the index of the first command with a type of weights or a flag that v lacks, or -1.
func indexOfNewerFeature(cmds []kernel.Command, v kernel.Version) int {
	for i := range cmds {
		if c := &cmds[i]; !v.HasType(c.A.Type) || !v.HasType(c.B.Type) || hasNewerFlag(c, v) {
			return i
		}
	}
	return -1
}

func hasNewerFlag(c *kernel.Command, v kernel.Version) bool {
	if c.Op.IsScaled() { // No version lets a module set this flag.
		return c.Flags&kernel.Unguarded != 0
	}
	return isSDPA(c.Op) && c.Flags&kernel.HalfScores != 0 && !v.Has(kernel.GemmHalf)
}

// refuseNewerFlag has the device refuse command i for a flag that no version has. The error names the original flags.
func refuseNewerFlag(
	submit func([]kernel.Command) (kernel.Event, error), cmds []kernel.Command, i int,
) (kernel.Event, error) {
	const unknown = 1 << 15
	older := uint16(kernel.HalfScores - 1)
	if cmds[i].Op.IsScaled() {
		older = kernel.Unguarded - 1
	}
	refused := func(flags uint16) string { return fmt.Sprintf("unknown flags %#x", flags&^older) }
	original := cmds[i].Flags
	cmds[i].Flags = original&older | unknown
	ev, err := submit(cmds)
	if err != nil && strings.Contains(err.Error(), fmt.Sprintf("command %d:", i)) {
		err = errors.New(strings.Replace(err.Error(), refused(unknown), refused(original), 1))
	}
	return ev, err
}

// refuseNewerType has the device refuse command i, in which it first replaces the newer type with one that no
// version has. The error names the original type.
func refuseNewerType(
	submit func([]kernel.Command) (kernel.Event, error), v kernel.Version, cmds []kernel.Command, i int,
) (kernel.Event, error) {
	c, unknown := &cmds[i], kernel.DType(math.MaxUint8)
	for slices.Contains([]kernel.DType{c.Dst.Type, c.A.Type, c.B.Type, c.C.Type}, unknown) {
		unknown--
	}
	var newer kernel.DType
	for _, t := range []*kernel.DType{&c.A.Type, &c.B.Type} {
		if !v.HasType(*t) {
			newer, *t = *t, unknown
		}
	}
	ev, err := submit(cmds)
	if err != nil && strings.Contains(err.Error(), fmt.Sprintf("command %d:", i)) {
		err = errors.New(strings.Replace(err.Error(), fmt.Sprint("type ", unknown), fmt.Sprint("type ", newer), 1))
	}
	return ev, err
}

// indexOfOp returns the index of the first command whose kernel matches, or -1. It tests only the first of consecutive
// commands with one kernel, of which a batch has many.
func indexOfOp(cmds []kernel.Command, matches func(kernel.Op) bool) int {
	for i := range cmds {
		if op := cmds[i].Op; (i == 0 || op != cmds[i-1].Op) && matches(op) {
			return i
		}
	}
	return -1
}
