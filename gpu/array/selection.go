package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/lazy"
)

// A selection is an index that has been resolved for a shape. It works in two steps, which NumPy calls basic and
// advanced indexing. Integers and slices first give a view. Arrays of positions then pick rows of a table, which is
// that view with their axes in front.
type selection struct {
	strides   []lazy.Stride // for each axis of the array
	reversed  []int         // axes of the array
	viewShape []int

	pickedAxes []int  // of the view
	rows       *Array // is nil if the index has no arrays
	place      int    // where the axes of rows begin among the result's axes
}

// fewAxes is the number of axes for which a selection needs only one allocation.
const fewAxes = 3

// resolve fills an empty selection.
func (s *selection) resolve(a *Array, index []Index) {
	subscripts, shape := parseIndex(make([]subscript, 0, fewAxes+1), index), a.shape()
	unnamed := len(shape)
	for _, item := range subscripts {
		unnamed -= axesOf(item)
	}
	if unnamed < 0 {
		abort.Errorf("the index names %d axes, but shape %v has %d", len(shape)-unnamed, shape, len(shape))
	}
	if i := slices.IndexFunc(subscripts, isEllipsis); i < 0 {
		subscripts = append(subscripts, ellipsis{})
	} else if slices.ContainsFunc(subscripts[i+1:], isEllipsis) {
		abort.Errorf(`an index can have only one "..."`)
	}

	room := new(struct {
		strides [fewAxes]lazy.Stride
		shape   [fewAxes]int
	})
	s.strides, s.viewShape = room.strides[:0], room.shape[:0]
	advanced := make([]int, 0, fewAxes) // NumPy treats an integer beside an array as an advanced index too.
	for i, item := range subscripts {
		rest := shape[len(s.strides):]
		switch item := item.(type) {
		case newAxis:
			s.viewShape = append(s.viewShape, 1)
		case ellipsis:
			s.keep(rest[:unnamed])
			s.viewShape = append(s.viewShape, rest[:unnamed]...)
		case span:
			s.slice(item, rest[0])
		case int:
			s.strides = append(s.strides, lazy.Stride{Start: host.Index(int64(item), rest[0]), Count: 1, Step: 1})
			advanced = append(advanced, i)
		case *Array:
			s.pick(item, rest[:axesOf(item)])
			advanced = append(advanced, i)
		}
	}
	if s.rows != nil && slices.Equal(advanced, sequence(advanced[0], advanced[0]+len(advanced))) {
		s.place = s.pickedAxes[0]
	}
}

func isEllipsis(item subscript) bool {
	_, ok := item.(ellipsis)
	return ok
}

// axesOf returns how many axes a subscript names.
func axesOf(item subscript) int {
	switch item := item.(type) {
	case newAxis, ellipsis:
		return 0
	case *Array:
		if item.dtype == Bool {
			return item.rank()
		}
	}
	return 1
}

// keep leaves the next axes of the array whole.
func (s *selection) keep(lengths []int) {
	for _, n := range lengths {
		s.strides = append(s.strides, lazy.Stride{Count: n, Step: 1})
	}
}

func (s *selection) slice(item span, n int) {
	if item.step < 0 {
		s.reversed = append(s.reversed, len(s.strides))
	}
	stride := item.resolve(n)
	s.strides = append(s.strides, stride)
	s.viewShape = append(s.viewShape, stride.Count)
}

// pick adds an advanced index, an array of positions or a mask, for the next axes, which have the given lengths. A mask
// may cover several axes, and the view flattens these into one.
func (s *selection) pick(positions *Array, lengths []int) {
	if positions.dtype == Bool {
		if !slices.Equal(positions.shape(), lengths) {
			abort.Errorf("a mask of shape %v cannot select from axes of shape %v", positions.shape(), lengths)
		}
		positions = positions.Nonzero()
	}
	n := count(lengths)
	s.keep(lengths)
	s.pickedAxes = append(s.pickedAxes, len(s.viewShape))
	s.viewShape = append(s.viewShape, n)
	positions = positions.checkedPositions(n)
	if s.rows != nil {
		earlier := count(s.table().shape[:len(s.pickedAxes)-1])
		positions = s.rows.fromStart(earlier).Mul(n).Add(positions.fromStart(n))
	}
	s.rows = positions
}

// checkedPositions aborts unless all elements are positions on an axis of length n. It waits for the device only if the
// bounds leave that open.
func (a *Array) checkedPositions(n int) *Array {
	abort.On(a.failure())
	if !a.dtype.isInteger() {
		abort.Errorf("positions must be integers, not %v; convert them with AsType(array.Int64)", a.dtype)
	}
	if a.Size() == 0 {
		return a.within(interval{})
	}
	if !between(-n, n-1).contains(a.bounds) {
		a = a.measured()
		host.Index(saturate[int64](a.bounds.low), n)
		host.Index(saturate[int64](a.bounds.high), n)
	}
	return a
}

// fromStart returns checked positions on an axis of length n as Int64, without negative ones.
func (a *Array) fromStart(n int) *Array {
	a = a.as(Int64)
	if a.Size() == 0 || a.bounds.low >= 0 {
		return a
	}
	return Where(a.Less(0), a.Add(n), a).within(between(0, n-1))
}

// view applies the integers and slices.
func (s *selection) view(a *Array) *Array {
	if s.reversed == nil {
		return a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.SliceAs(s.viewShape, 0, s.strides...) })
	}
	return s.flip(a.each(func(t *lazy.Tensor) *lazy.Tensor { return t.Slice(0, s.strides...) })).Reshape(s.viewShape...)
}

func (s *selection) flip(a *Array) *Array {
	for _, axis := range s.reversed {
		a = a.Flip(axis)
	}
	return a
}

// replaceView returns a copy of a in which view replaces the elements that the integers and slices select.
func (s *selection) replaceView(a, view *Array) *Array {
	shape := make([]int, len(s.strides))
	for i, stride := range s.strides {
		shape[i] = stride.Count
	}
	if s.reversed != nil || s.rows != nil { // A mask has merged its axes.
		view = s.flip(view.Reshape(shape...))
	}
	strides, isWhole := s.strides, slices.Equal(shape, a.shape())
	return merge(func(t []*lazy.Tensor) *lazy.Tensor {
		if isWhole {
			return t[1].Reshape(shape...)
		}
		return t[0].Replace(strides, t[1])
	}, a, view)
}

// shape returns the shape of the selected elements.
func (s *selection) shape() []int {
	if s.rows == nil {
		return s.viewShape
	}
	others := s.table().shape[len(s.pickedAxes):]
	return slices.Concat(others[:s.place], s.rows.shape(), others[s.place:])
}

// table returns the matrix form of the view, which has a row for each position that the arrays can pick.
func (s *selection) table() matrixForm { return newMatrixForm(s.viewShape, s.pickedAxes) }

// picked returns the matrix form of the selected elements, which has a row for each element of rows.
func (s *selection) picked() matrixForm {
	return newMatrixForm(s.shape(), sequence(s.place, s.place+s.rows.rank()))
}

// A matrixForm turns an array into a matrix and back. Some axes make up the rows, and the others the columns.
type matrixForm struct {
	axes, shape   []int // the axes that form the rows come first
	rows, columns int
}

func newMatrixForm(shape, rowAxes []int) matrixForm {
	others := slices.DeleteFunc(sequence(0, len(shape)), func(axis int) bool { return slices.Contains(rowAxes, axis) })
	f := matrixForm{axes: slices.Concat(rowAxes, others)}
	for _, axis := range f.axes {
		f.shape = append(f.shape, shape[axis])
	}
	f.rows, f.columns = count(f.shape[:len(rowAxes)]), count(f.shape[len(rowAxes):])
	return f
}

func (f matrixForm) enter(a *Array) *Array { return a.Transpose(f.axes...).Reshape(f.rows, f.columns) }

func (f matrixForm) leave(matrix *Array) *Array {
	inverse := make([]int, len(f.axes))
	for i, axis := range f.axes {
		inverse[axis] = i
	}
	return matrix.Reshape(f.shape...).Transpose(inverse...)
}
