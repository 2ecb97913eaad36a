package kernel

// Winograd's F(4×4, 3×3) convolution computes a tile of 4×4 outputs from a patch of 6×6 inputs with 36 products.
const (
	WinogradTile   = 4
	WinogradPatch  = 6
	WinogradPoints = WinogradPatch * WinogradPatch
)

// Tiles returns the number of rows and columns of Winograd tiles that cover the output of one image.
func (w Window) Tiles() (rows, columns int) {
	return (w.OutHigh + WinogradTile - 1) / WinogradTile, (w.OutWide + WinogradTile - 1) / WinogradTile
}

// winograd validates what the two transforms have in common. It returns the words that their 36 matrices span.
func winograd(c *Command) (words uint64, err string) {
	w := c.Window()
	if err := w.validate(); err != "" {
		return 0, err
	}
	if one := [2]int{1, 1}; w.Kernel != [2]int{3, 3} || w.Stride != one || w.Dilation != one {
		return 0, "the kernel must be 3×3, with a stride and a dilation of 1"
	}
	rows, columns := w.Tiles()
	if u(c.Params[WinogradFirstTile])+u(c.L) > prod(u(c.M), uint64(rows), uint64(columns)) {
		return 0, "the images have fewer tiles than Params[8] + L"
	}
	matrix := prod(u(c.N), u(c.L))
	if u(c.Params[WinogradMatrixStride]) < matrix {
		return 0, "the matrices overlap: Params[9] is below N·L"
	}
	return sum(prod(WinogradPoints-1, u(c.Params[WinogradMatrixStride])), matrix), ""
}

func winogradInput(c *Command, f *footprint) string {
	words, err := winograd(c)
	f.ops = [4]extent{writes(words), reads(prod(u(c.M), u(c.N), u(c.Params[WindowHeight]), u(c.Params[WindowWidth])))}
	f.flop, f.moved = prod(216, u(c.N), u(c.L)), prod(4*2*WinogradPoints, u(c.N), u(c.L))
	return err
}

func winogradOutput(c *Command, f *footprint) string {
	words, err := winograd(c)
	f.ops = [4]extent{
		writes(prod(u(c.M), u(c.N), u(c.Params[WindowOutHeight]), u(c.Params[WindowOutWidth]))), reads(words), {},
		reads(u(c.N)).when(c.C != Operand{}),
	}
	f.flop, f.moved = prod(146, u(c.N), u(c.L)), prod(4*(WinogradPoints+WinogradTile*WinogradTile+1), u(c.N), u(c.L))
	return err
}
