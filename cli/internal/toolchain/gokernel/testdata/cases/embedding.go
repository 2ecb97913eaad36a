package cases

type extent struct{ width, height uint64 }

func (e extent) area[T integer]() T { return T(e.width) * T(e.height) }

func (e *extent) widen[T, U integer](by T, times U) { e.width += uint64(by) * uint64(times) }

type box struct {
	depth uint64
	extent
}

type crate struct {
	box
	weights [40]uint16
	label   uint64
}

type boxed[T any] struct{ value T }

func (b boxed[T]) apply[U any](f func(T) U) boxed[U] { return boxed[U]{f(b.value)} }

type stages struct{ steps [1]func(uint64) uint64 }

func areaAs[T integer](c *crate) uint64 { return uint64(c.area[T]()) }

//idlemesh:kernel
func GenericMethods(a, b uint64) [6]uint64 {
	e := extent{a, b}
	e.widen(int8(b), uint16(a))
	(e.widen[uint8, int32])(uint8(a), 3)
	c := crate{extent: e}
	c.widen[int16](int16(a), b)
	low := boxed[uint64]{a}.apply(func(x uint64) int8 { return int8(x) }).apply(doubled)
	s := stages{[1]func(uint64) uint64{doubled}}
	return [6]uint64{
		uint64(e.area[int8]()), e.area[uint64](), areaAs[int16](&c), c.width, uint64(low.value), s.steps[0](b),
	}
}

var stock = []crate{{width: 3, depth: 5, label: 7}, {height: 11, weights: [40]uint16{39: 13}}}

//idlemesh:kernel
func PromotedFields(a, b uint64) [6]uint64 {
	small := box{height: a, depth: b}
	large := &crate{label: a, height: b, depth: a ^ b, width: a + 1}
	kept := &stock[a%2]
	return [6]uint64{
		small.width + 2*small.height + 3*small.depth, large.width + 2*large.height, large.depth, large.label,
		kept.width + kept.height + kept.depth, kept.label + uint64(kept.weights[39]),
	}
}

func doubled[T integer](x T) T { return 2 * x }

//idlemesh:kernel
func InferredFunctions(a, b uint64) [2]uint64 {
	type step func(int8) int8
	inLiteral := boxed[func(uint16) uint16]{value: doubled}
	return [2]uint64{uint64(inLiteral.value(uint16(a))), uint64(step(doubled)(int8(b)))}
}
