package own

// BlockLen is the most terms that an item of a fold combines. Short items keep a sum accurate and a device busy.
const BlockLen = 16

// fold combines terms along the middle axis of an array of shape [outer, n, inner]. The items have that shape with
// another length of the middle axis. Item j combines block j of the terms or, in a running fold, the terms up to j.
func fold[T number](item int32, x []T, op Op, n, inner int32, isRunning bool) T {
	length := (n-1)/BlockLen + 1
	if isRunning {
		length = n
	}
	row := item / inner
	outer := row / length
	j := row - outer*length
	first, terms := j*BlockLen, min(BlockLen, n-j*BlockLen)
	if isRunning {
		first, terms = 0, j+1
	}
	position := (outer*n+first)*inner + item - row*inner
	result := x[position]
	for range terms - 1 {
		position += inner
		result = combine(op, result, x[position])
	}
	return result
}

//idlemesh:kernel
func FoldUint32(item int32, x []uint32, op Op, n, inner int32, isRunning bool) uint32 {
	return fold(item, x, op, n, inner, isRunning)
}

//idlemesh:kernel
func FoldInt64(item int32, x []int64, op Op, n, inner int32, isRunning bool) int64 {
	return fold(item, x, op, n, inner, isRunning)
}

//idlemesh:kernel
func FoldUint64(item int32, x []uint64, op Op, n, inner int32, isRunning bool) uint64 {
	return fold(item, x, op, n, inner, isRunning)
}

//idlemesh:kernel
func FoldFloat64(item int32, x []float64, op Op, n, inner int32, isRunning bool) float64 {
	return fold(item, x, op, n, inner, isRunning)
}

// DotLen is the most terms of a matmul that one item sums.
const DotLen = 256

// dot returns an element of the products of matrices of shape [rows, depth] and [depth, columns].
func dot[T number](item int32, a, b []T, rows, depth, columns int32) (sum T) {
	row := item / columns
	left := row * depth
	right := row/rows*depth*columns + item - row*columns
	for k := range depth {
		sum += T(a[left+k] * b[right+k*columns]) // The conversion rules out a fused multiply-add in a native run.
	}
	return sum
}

//idlemesh:kernel
func DotUint32(item int32, a, b []uint32, rows, depth, columns int32) uint32 {
	return dot(item, a, b, rows, depth, columns)
}

//idlemesh:kernel
func DotInt64(item int32, a, b []int64, rows, depth, columns int32) int64 {
	return dot(item, a, b, rows, depth, columns)
}

//idlemesh:kernel
func DotUint64(item int32, a, b []uint64, rows, depth, columns int32) uint64 {
	return dot(item, a, b, rows, depth, columns)
}

//idlemesh:kernel
func DotFloat64(item int32, a, b []float64, rows, depth, columns int32) float64 {
	return dot(item, a, b, rows, depth, columns)
}
