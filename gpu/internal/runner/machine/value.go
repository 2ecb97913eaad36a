package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A Value is an immutable strided view of a tensor, or a sequence of them. Transposing, slicing and broadcasting only
// make another view, which the matmul and elementwise kernels can often read as it is.
type Value struct {
	Type  array.Type
	Shape []int
	// Items holds the elements of a sequence, which has no type or shape.
	Items []*Value

	strides []int
	offset  int
	store   *storage
	donated bool
}

// A storage holds the elements behind one or more views. It may have a copy in the module's memory, on the device and
// in a file. On the device every element is a float32, whatever its type, unless it is narrow or wide.
type storage struct {
	id     int // zero for a weight or a variable
	len    int
	host   *array.Array
	block  block
	weight *Weight
	// transformed holds the Winograd transform of constant filters.
	transformed kernel.Buffer
	transposed  *Value       // see prepackable; may be nil
	bound       bound        // may be nil
	narrow      kernel.DType // of the weight in its block; see narrow.go
	latest      *array.Array // is newer than the block of a wide variable; may be nil

	wide     bool // see wide.go
	heavy    bool // operators on it should run on the device
	variable bool // it depends on the elements of the inputs, and not only on their shapes
	constant bool // it outlives the run, in a buffer of its own
	readOnly bool // it is a range of a file, in a buffer of its own
	guessed  bool // a dry run has made up its host copy, or that of a value from which it follows
	counted  bool // by the current call of PersistentBytes
	isTarget bool // it is an input of a Store's run that the run may overwrite
	refs     int
	// origins lists the positions of the small host inputs of a Store's run that determine this storage's contents. It
	// is nil if the contents also depend on other variable data.
	origins []int

	hostBytes int // counted in Machine.hostBytes
}

func (s *storage) isNarrow() bool { return s.narrow != kernel.F32 }

func newValue(t array.Type, shape []int, s *storage) *Value {
	s.len = array.Count(shape)
	return new(denseValue).init(t, shape, s, 0)
}

// IsTensor reports whether v is a tensor, as opposed to a sequence.
func (v *Value) IsTensor() bool { return v.store != nil }

// Len returns the number of elements.
func (v *Value) Len() int { return array.Count(v.Shape) }

// Rank returns the number of axes.
func (v *Value) Rank() int { return len(v.Shape) }

// Dim returns the length of an axis. A negative axis counts from the end.
func (v *Value) Dim(axis int) int { return v.Shape[v.Axis(axis)] }

// Axis checks an axis, and resolves a negative one from the end.
func (v *Value) Axis(axis int) int {
	if axis < -v.Rank() || axis >= v.Rank() {
		abort.Errorf("axis %d is out of range for shape %v", axis, v.Shape)
	}
	return (axis + v.Rank()) % v.Rank()
}

// IsHeavy reports whether operators on v should use the device, because v is large or a kernel has computed it.
func (v *Value) IsHeavy() bool { return v.store.heavy }

// IsStatic reports whether v is small and follows from the model and the shapes of its inputs alone.
func (v *Value) IsStatic() bool { return !v.store.variable && !v.store.heavy }

// SharesMemory reports whether v and w are views of the same elements.
func (v *Value) SharesMemory(w *Value) bool { return v.store == w.store }

// IsDense reports whether the elements of v lie in row-major order, without gaps.
func (v *Value) IsDense() bool { return array.IsDense(v.Shape, v.strides) }

// span returns the first and the last position in its storage that v may read. Last is negative if there are none.
func (v *Value) span() (first, last int) {
	last = v.offset
	for i, n := range v.Shape {
		last += max(n-1, 0) * v.strides[i]
	}
	last = min(last, v.store.len-1) // An empty view may start after the end.
	return max(min(v.offset, last), 0), last
}

func (v *Value) view(shape, strides []int, offset int) *Value {
	array.Count(shape)
	return &Value{Type: v.Type, Shape: shape, strides: strides, offset: v.offset + offset, store: v.store}
}

// Donate returns v with the promise that the calling operator does not read it again. A kernel may then overwrite it,
// unless a later node needs it.
func (v *Value) Donate() *Value {
	w := *v
	w.donated = true
	return &w
}

// Keep withdraws the promise of Donate.
func (v *Value) Keep() *Value {
	if v == nil || !v.donated {
		return v
	}
	return v.view(v.Shape, v.strides, 0)
}

// As relabels v with another type that can represent all its elements.
func (v *Value) As(t array.Type) *Value {
	w := *v
	w.Type = t
	return &w
}

// Transpose returns the view whose axis i is axis perm[i] of v.
func (v *Value) Transpose(perm ...int) *Value {
	shape, strides, seen := make([]int, len(perm)), make([]int, len(perm)), 0
	for i, axis := range perm {
		axis = v.Axis(axis)
		shape[i], strides[i], seen = v.Shape[axis], v.strides[axis], seen|1<<axis
	}
	if len(perm) != v.Rank() || seen != 1<<v.Rank()-1 {
		abort.Errorf("%v is not a permutation of the axes of shape %v", perm, v.Shape)
	}
	return v.view(shape, strides, 0)
}

// StorageOrder returns the axes from the outermost in memory to the innermost, except that the last axis stays last.
func (v *Value) StorageOrder() []int { return v.sortedAxes(max(v.Rank()-1, 0)) }

// Layout returns all axes from the outermost in memory to the innermost.
func (v *Value) Layout() []int { return v.sortedAxes(v.Rank()) }

// sortedAxes returns all axes, with the first n of them in descending order of their strides.
func (v *Value) sortedAxes(n int) []int {
	order := make([]int, v.Rank())
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order[:n], func(a, b int) int { return v.strides[b] - v.strides[a] })
	return order
}

// Move returns the view in which one axis has moved to another position.
func (v *Value) Move(from, to int) *Value {
	from, to = v.Axis(from), v.Axis(to)
	move := func(s []int) []int { return slices.Insert(slices.Delete(slices.Clone(s), from, from+1), to, s[from]) }
	return v.view(move(v.Shape), move(v.strides), 0)
}

// Slice returns count positions of an axis, beginning at start and a positive step apart.
func (v *Value) Slice(axis, start, count, step int) *Value {
	axis = v.Axis(axis)
	if start < 0 || count < 0 || step < 1 || count > 0 && start+(count-1)*step >= v.Shape[axis] {
		abort.Errorf("%d elements from %d exceed axis %d of shape %v", count, start, axis, v.Shape)
	}
	rank := v.Rank()
	both := make([]int, 2*rank)
	copy(both, v.Shape)
	copy(both[rank:], v.strides)
	w := v.view(both[:rank:rank], both[rank:], start*v.strides[axis])
	w.Shape[axis] = count
	w.strides[axis] *= step
	return w
}

// Restride returns a view of the elements of the dense tensor v, given its strides and its first element.
func (v *Value) Restride(shape, strides []int, offset int) *Value {
	ok, last := v.IsDense() && len(strides) == len(shape) && offset >= 0 && offset <= v.Len(), offset
	for i, n := range shape {
		if ok = ok && strides[i] >= 0 && strides[i] <= v.Len(); ok {
			last = min(last+max(n-1, 0)*strides[i], v.Len())
		}
	}
	if !ok || array.Count(shape) > 0 && last >= v.Len() {
		abort.Errorf("shape %v with strides %v from %d exceeds shape %v", shape, strides, offset, v.Shape)
	}
	return v.view(shape, strides, offset)
}

// At returns position i of an axis, without that axis.
func (v *Value) At(axis, i int) *Value {
	axis = v.Axis(axis)
	w := v.Slice(axis, i, 1, 1)
	w.Shape, w.strides = slices.Delete(w.Shape, axis, axis+1), slices.Delete(w.strides, axis, axis+1)
	return w
}

// Unsqueeze inserts an axis of length 1 at a position from 0 to the rank.
func (v *Value) Unsqueeze(axis int) *Value {
	return v.view(slices.Insert(slices.Clone(v.Shape), axis, 1), slices.Insert(slices.Clone(v.strides), axis, 0), 0)
}

// Expand broadcasts v to exactly the given shape.
func (v *Value) Expand(shape []int) *Value {
	if slices.Equal(v.Shape, shape) {
		return v
	}
	if !slices.Equal(array.Broadcast(v.Shape, shape), shape) {
		abort.Errorf("shape %v does not broadcast to %v", v.Shape, shape)
	}
	strides, extra := make([]int, len(shape)), len(shape)-v.Rank()
	for i, d := range v.Shape {
		if d != 1 {
			strides[extra+i] = v.strides[i]
		}
	}
	return v.view(shape, strides, 0)
}

// Compact undoes broadcasting: every axis along which v only repeats itself gets length 1.
func (v *Value) Compact() *Value {
	w := v
	for axis, d := range v.Shape {
		if d > 1 && v.strides[axis] == 0 {
			w = w.Slice(axis, 0, 1, 1)
		}
	}
	return w
}

// reshaped returns v with another shape of the same length, or nil if no strides can express that.
func (v *Value) reshaped(shape []int) *Value {
	if v.IsDense() || v.Len() == 0 {
		array.Count(shape)
		w := v.Window(0, shape)
		w.donated = v.donated
		return w
	}
	if strides := array.Restrided(v.Shape, v.strides, shape); strides != nil {
		return v.view(shape, strides, 0)
	}
	return nil
}
