package maps

import (
	"strings"

	"idlemesh/gpu/array"
)

//idlemesh:kernel
func collatz(n *int32, t int32, table []int32, odd array.Sums) {
	if *n%2 == 1 {
		odd.Add(int(t)%2, 1)
		*n = 3**n + 1
	}
	*n = *n/2 + table[t]
}

//idlemesh:kernel
func lookUp(i int32, table []int32) int32 { return table[i] }

// cause returns the part of an error that is the same natively and in the sandbox.
func cause(err error) string {
	if err == nil {
		return "<nil>"
	}
	call, rest, _ := strings.Cut(err.Error(), "Map: ")
	_, item, _ := strings.Cut(rest, "item ")
	item, _, _ = strings.Cut(item, ":")
	return call + "item " + item
}

func reportLoops(show func(...any)) {
	for _, steps := range []int{0, 5, 203, 400} {
		table, odd := array.Arange(300).Mod(3).AsType(array.Int32), array.NewSums(2)
		start := []*array.Array{array.Arange(40).AsType(array.Int32), array.Full(true)}
		final, kept := array.Scan(steps, start, func(t *array.Array, state []*array.Array) (next, kept []*array.Array) {
			n := array.Map(collatz, state[0], t, table, odd)
			return []*array.Array{n, state[1].Not()}, []*array.Array{n.At(27), state[1]}
		}, odd)
		if final[0].Err() != nil {
			show(cause(final[0].Err()), " ", cause(odd.Array().Err()))
			continue
		}
		show(final[0].Sum(), final[1], kept[0].Shape(), kept[0].Sum(), kept[1].Sum(), odd.Int64s(), start[0].Sum())
	}

	table := array.FromSlice([]int32{5, 6})
	before := array.Map(lookUp, array.Iota(2), table)
	failed := array.Map(lookUp, array.Iota(3), table)
	derived, unrelated := failed.Add(1), table.Add(1)
	show(cause(derived.Err()), " ", before, unrelated)
	after := array.Map(lookUp, array.Iota(1), table)
	show(after, " ", cause(after.Add(failed).Err()), " ", cause(array.Eval(array.Map(lookUp, 0, failed))))
}
