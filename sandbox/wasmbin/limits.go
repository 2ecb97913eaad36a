package wasmbin

// These fixed limits on a Wasm module apply in addition to the caller's Rules. The limits admit programs as large as
// the Go compiler built for Wasm.
const (
	maxTypes      = 1 << 16
	maxTypeValues = 1 << 18 // total number of parameters and results in all function types
	maxArity      = 1000
	maxImports    = 1 << 12
	maxFunctions  = 1 << 18
	maxTables     = 16
	maxGlobals    = 1 << 16
	maxExports    = 1 << 14
	maxElements   = 1 << 16
	maxEntries    = 1 << 20 // total number of entries in all element segments
	maxDatas      = 1 << 17
	maxCustoms    = 1 << 10
	maxName       = 1 << 14 // length in bytes of an import or export name
	maxLocalNames = 1 << 20
	// Real programs have up to 24,615 targets in one br_table, and 7,740 nested blocks.
	maxTargets = 65_520 // number of targets in one br_table; browsers have the same limit
	maxNesting = 1 << 13
	maxBody    = 1 << 20 // size in bytes of one function body
)

// A cost is a measure of a function's complexity that drives compile time or memory use. Costs are limited because a
// few bytes of malicious code can make them huge.
type cost int

const (
	locals  cost = iota
	depth        // nesting depth, summed over all blocks
	joined       // number of control-flow merges, squared
	fanIn        // number of branches to each label, squared, then summed over all labels
	loops        // number of loops, squared
	live         // number of locals and operands, summed over all control-flow merges
	spills       // number of locals and operands, summed over all calls
	targets      // total number of br_table targets
	arity        // total number of values passed by calls, blocks and branches
	costs
)

// budgets holds the per-function and per-module limit for each kind of compile cost. Code that is just within a limit
// takes up to 5 s and 700 MB to compile for one function, and up to 40 s for a module. The comments give the largest
// values seen in real programs.
var budgets = [costs]struct {
	what             string
	function, module int
}{
	// Real programs have up to 168 locals per function and 111 thousand per module.
	locals: {"locals", 50_000, 1 << 22},
	// In real programs, the summed nesting depth reaches 36 million per function and 211 million per module.
	depth: {"levels of nesting, added up over its blocks", 1 << 26, 1 << 29},
	// In real programs, the squared count of control-flow merges reaches 93 million per function and 577 million per
	// module.
	joined: {"blocks where paths meet, squared", 1 << 28, 1 << 30},
	// In real programs, the sum of squared branch counts reaches 27 million per function and 114 million per module.
	fanIn: {"branches to a label, squared and added up", 3 << 24, 1 << 28},
	// In real programs, the squared loop count reaches 4 thousand per function and 25 thousand per module.
	loops: {"loops, squared", 1 << 20, 1 << 26},
	// In real programs, the values live at merges add up to 59 thousand per function and 8 million per module.
	live: {"values live where paths meet, added up over them", 1 << 19, 1 << 24},
	// In real programs, the values live at calls add up to 47 thousand per function and 3 million per module.
	spills: {"values live at calls, added up over them", 1 << 19, 1 << 25},
	// Real programs have up to 25 thousand br_table targets per function and 1 million per module.
	targets: {"br_table targets", 1 << 17, 1 << 21},
	// In real programs, calls and blocks pass up to 11 thousand values per function and 517 thousand per module.
	arity: {"values handed over by calls and blocks", 1 << 16, 1 << 22},
}

// spend adds n to cost c of the current function and of the module, and fails the scan if a budget is exceeded.
func (s *scan) spend(c cost, n int) {
	s.used[c] += n
	s.total[c] += n
	switch b := &budgets[c]; {
	case s.used[c] > b.function:
		s.fail(s.at, "more than %d %s in one function; split it up", b.function, b.what)
	case s.total[c] > b.module:
		s.fail(s.at, "more than %d %s in all functions together", b.module, b.what)
	}
}

// spendSquare accounts for a cost that is the square of a count. When the count grows from n to n+1, the cost grows
// by 2n+1.
func (s *scan) spendSquare(c cost, n int) { s.spend(c, 2*n+1) }
