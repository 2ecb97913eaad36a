package kernel

// Deprecated: Use [Info.OnCPU].
func (i Info) OnProcessor() bool { return i.OnCPU() }

// Table lists the kernels up to version 3. It cannot grow, because its length is part of its type.
//
// Deprecated: Use [Specs].
var Table = func() (old [46]Spec) {
	n := 0
	for _, s := range Specs {
		if s.Since <= "3" {
			old[n], n = s, n+1
		}
	}
	return old
}()

// These flags are easily mistaken for functions of Unary, where the number of ReLU means softplus.
const (
	// Deprecated: Use package op, or [FlagReLU] in Flags and [Rectify] as a function of Unary.
	ReLU = FlagReLU
	// Deprecated: Use package op, or [FlagGELU] in Flags and [GELUOf] as a function of Unary.
	GELU = FlagGELU
	// Deprecated: Use package op, or [FlagSiLU] in Flags and [SwishOf] as a function of Unary.
	SiLU = FlagSiLU
)

// These functions of Reduce are easily mistaken for those of Binary, where the number of MaxOf means a product.
const (
	// Deprecated: Use package op, or [ReduceSum] in a reduction and [Plus] as a function of Binary.
	SumOf = ReduceSum
	// Deprecated: Use package op, or [ReduceMean].
	MeanOf = ReduceMean
	// Deprecated: Use package op, or [ReduceMax] in a reduction and [Most] as a function of Binary.
	MaxOf = ReduceMax
	// Deprecated: Use package op, or [ReduceMin] in a reduction and [Least] as a function of Binary.
	MinOf = ReduceMin
	// Deprecated: Use package op, or [ReduceProduct] in a reduction and [Times] as a function of Binary.
	ProductOf = ReduceProduct
	// Deprecated: Use package op, or [ReduceSquares].
	SquaresOf = ReduceSquares
)
