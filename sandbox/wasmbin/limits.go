package wasmbin

// These fixed limits apply in addition to Rules. They are sized for programs as large as the Go compiler built for
// Wasm.
const (
	maxTypes      = 1 << 16
	maxTypeValues = 1 << 18 // parameters and results of all types
	maxArity      = 1000
	maxImports    = 1 << 12
	maxFunctions  = 1 << 18
	maxTables     = 16
	maxGlobals    = 1 << 16
	maxExports    = 1 << 14
	maxElements   = 1 << 16
	maxEntries    = 1 << 20 // entries of all element segments
	maxDatas      = 1 << 17
	maxCustoms    = 1 << 10
	maxName       = 1 << 14 // bytes of a name that is imported or exported
	maxLocalNames = 1 << 20
	maxTargets    = 65_520 // targets of one br_table, as in browsers
	maxNesting    = 1 << 13
	maxBody       = 1 << 20 // bytes of one function
)

// A cost is a property of a function that drives compile time or memory, and that a few bytes of code can inflate.
type cost int

const (
	locals  cost = iota
	depth        // nesting depth, summed over all blocks
	joined       // number of control-flow merges, squared
	fanIn        // branches to a label, squared and summed over labels
	loops        // number of loops, squared
	live         // values that may be live at merges
	spills       // values that may be live at calls
	targets      // br_table targets
	arity        // values passed by calls, blocks and branches
	costs
)

// budgets holds the limit of each cost per function and per module. At a limit, compiling takes up to 5 s and 700 MB
// for a function, and up to 40 s for a module. The trailing comments give the largest values seen in real programs,
// per function and per module.
var budgets = [costs]struct {
	what             string
	function, module int
}{
	locals:  {"locals", 50_000, 1 << 22},                                            // 168, 111 thousand
	depth:   {"levels of nesting, added up over its blocks", 1 << 26, 1 << 29},      // 36 million, 211 million
	joined:  {"blocks where paths meet, squared", 1 << 28, 1 << 30},                 // 93 million, 577 million
	fanIn:   {"branches to a label, squared and added up", 3 << 24, 1 << 28},        // 27 million, 114 million
	loops:   {"loops, squared", 1 << 20, 1 << 26},                                   // 4 thousand, 25 thousand
	live:    {"values live where paths meet, added up over them", 1 << 19, 1 << 24}, // 59 thousand, 8 million
	spills:  {"values live at calls, added up over them", 1 << 19, 1 << 25},         // 47 thousand, 3 million
	targets: {"br_table targets", 1 << 17, 1 << 21},                                 // 25 thousand, 1 million
	arity:   {"values handed over by calls and blocks", 1 << 16, 1 << 22},           // 11 thousand, 517 thousand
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

// spendSquare charges the increase of a squared count when the count grows from n to n+1.
func (s *scan) spendSquare(c cost, n int) { s.spend(c, 2*n+1) }
