package engine

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
)

// submitInVersion submits cmds to the run's device. A kernel that is newer than the run's version of the table is
// refused exactly as by a node that lacks it, so that a module cannot behave differently on nodes of two releases.
func (r *run) submitInVersion(cmds []kernel.Command) (kernel.Event, error) {
	i := slices.IndexFunc(cmds, func(c kernel.Command) bool { return !r.spec.Kernels.Has(c.Op) })
	if i < 0 || kernel.Find(cmds[i].Op) == nil {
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
