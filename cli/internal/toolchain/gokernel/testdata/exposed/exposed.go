// Package exposed has kernels whose variables the module could change through a pointer.
package exposed

import "slices"

var (
	sorted   = []int{3, 1, 2}
	escaping = [2]int{1, 2}
)

func leak() *[2]int { return &escaping } // refused: the variable escaping might change

func change(s []int) { s[0] = 0 }

// Main stands for the code of the module.
func Main() {
	change(sorted)
	leak()[0] = 5
}

//idlemesh:kernel
func passedGlobal() int { return sorted[0] } // refused: might change through the pointer or slice that exposed.go:17

//idlemesh:kernel
func leakedGlobal() int { return leak()[0] }

type list []int

func (l *list) set() {
	elements := *l
	elements[0] = 0
}

func result() (s []int) {
	s = returned
	return
}

func changeAll(all ...[]int) {
	first := all[0]
	first[0] = 0
}

var (
	aliased  = list{1, 2}
	stored   = list{1, 2}
	returned = list{1, 2}
	copied   = list{1, 2}
	appended = list{1, 2}
	ordered  = list{1, 2}
	spread   = list{1, 2}
	set      = list{1, 2}
	hidden   = list{1, 2}
	moved    = list{1, 2}
	captured = list{1, 2}
)

// Indirectly changes each of the tables in another way.
func Indirectly() {
	alias := aliased[1:]
	alias[0]++
	struct{ s []int }{stored}.s[0] = 0
	result()[0] = 0
	copy(copied, []int{0})
	_ = append(appended[:0], 0)
	slices.Sort(ordered)
	changeAll(spread)
	set.set()
	var anything any = hidden
	anything.(list)[0] = 0
	element := &moved[0]
	*element = 0
	outer := captured
	func() { clear(outer) }()
}

//idlemesh:kernel
func changedIndirectly() (sum int) {
	sum += aliased[0]  // refused: the variable aliased might change
	sum += stored[0]   // refused: the variable stored might change
	sum += returned[0] // refused: the variable returned might change
	sum += copied[0]   // refused: the variable copied might change
	sum += appended[0] // refused: the variable appended might change
	sum += ordered[0]  // refused: the variable ordered might change
	sum += spread[0]   // refused: the variable spread might change
	sum += set[0]      // refused: the variable set might change
	sum += hidden[0]   // refused: the variable hidden might change
	sum += moved[0]    // refused: the variable moved might change
	sum += captured[0] // refused: the variable captured might change
	return sum
}
