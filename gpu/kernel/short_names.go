package kernel

// These are short names of the activation flags. They are not functions of Unary, where the number of ReLU means
// softplus. The types of package op rule that mistake out.
const (
	ReLU = FlagReLU
	GELU = FlagGELU
	SiLU = FlagSiLU
)

// These are short names of the functions of Reduce. They are not functions of Binary, where the number of MaxOf means a
// product.
const (
	SumOf     = ReduceSum
	MeanOf    = ReduceMean
	MaxOf     = ReduceMax
	MinOf     = ReduceMin
	ProductOf = ReduceProduct
	SquaresOf = ReduceSquares
)
