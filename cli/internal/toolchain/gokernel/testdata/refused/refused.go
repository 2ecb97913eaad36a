// Package refused has kernels that cannot be translated. A comment marks the line that each error names.
package refused

import (
	"math/bits"
	"math/rand/v2"
	"strconv"
)

var (
	changed  = 1
	computed = table()
	written  = [2]int{1, 2}
	unset    int
)

func table() (t [100]int) { return t }

// Main stands for the code of the module.
func Main() { changed++ }

//idlemesh:kernel
func changedGlobal() int { return changed } // refused: refused.go:20 changes the variable changed

//idlemesh:kernel
func computedGlobal(i int) int { return computed[i] } // refused: not a literal of constants

//idlemesh:kernel
func unsetGlobal() int { return unset } // refused: has no initializer

//idlemesh:kernel
func writesGlobal() {
	p := &written
	p[0] = 1 // refused: can only read
}

//idlemesh:kernel
func writesInput(s []int) {
	s[0] = 1 // refused: can only read
}

//idlemesh:kernel
func mayWriteInput(s []int) {
	var local [3]int
	either := local[:]
	for range 2 {
		clear(either) // refused: can only read
		either = s
	}
}

var total int

//idlemesh:kernel
func changesGlobal() { total++ } // refused: cannot change the package-level variable total

func newCounter() *int {
	n := 0
	return &n
}

//idlemesh:kernel
func constructsInLoop(n int) int {
	var previous *int
	for range n {
		previous = newCounter() // refused: would outlive
	}
	return *previous
}

//idlemesh:kernel
func constructsInStep(n int) int {
	for last := new([2]*int); n > 0; last[0], last[1] = last[1], newCounter() { // refused: would outlive
		n--
	}
	return n
}

func newSequence(n int) func() int {
	return func() int { n++; return n } // refused: would outlive
}

var next = newSequence(0)

//idlemesh:kernel
func keepsState() int { return next() + next() }

//idlemesh:kernel
func wrapsGenerator() int { return rand.New(rand.NewPCG(1, 2)).Int() } // refused: ; use rng := rand.NewPCG(

//idlemesh:kernel
func quotes(s string) int { return len(strconv.Quote(s)) } // refused: ; call it in the module

//idlemesh:kernel
func outlivesIteration(n int) int {
	var previous *int
	for i := range n {
		previous = &i // refused: would outlive
	}
	return *previous
}

//idlemesh:kernel
func carriesPointer(n int) int {
	for i, p := 0, &n; i < *p; i++ {
		p = &i // refused: would outlive
	}
	return n
}

//idlemesh:kernel
func storesPointer(i int) int {
	var pointers [2]*int
	pointers[i] = &i // refused: keep an index
	return *pointers[0]
}

//idlemesh:kernel
func recursive(n int) int {
	return recursive(n - 1) // refused: recursion
}

//idlemesh:kernel
func appends(s []int) int { return len(append(s, 1)) } // refused: cannot append

//idlemesh:kernel
func allocates(n int) int { return len(make([]int, n)) } // refused: constant capacity

//idlemesh:kernel
func usesMap(n int) int { return map[int]int{}[n] } // refused: no maps

//idlemesh:kernel
func usesInterface(n int) { _ = any(n) } // refused: no interfaces

//idlemesh:kernel
func prints(n int) { println(n) } // refused: cannot call println

//idlemesh:kernel
func defers() { defer Main() } // refused: cannot defer

//idlemesh:kernel
func spawns() { go Main() } // refused: no goroutines

//idlemesh:kernel
func formats(n int) int { return len(strconv.Itoa(n)) } // refused: in the call of strconv.Itoa, at

//idlemesh:kernel
func choosesFunction(n uint) int {
	f := bits.Len // refused: must know which function
	if n > 0 {
		f = bits.OnesCount
	}
	return f(n)
}

//idlemesh:kernel
func jumpsBack() {
again:
	goto again // refused: only jump forward
}

//idlemesh:kernel
func overflowsStack(i int) int {
	var cells [1025]int // refused: the stack of 8192 bytes has no room for [1025]int
	return cells[i]
}

//idlemesh:kernel
func takesPointer(p *[]int) {} // refused: the parameter p has the type *[]int

type mixed struct {
	a int32
	b string
}

//idlemesh:kernel
func returnsText() mixed { return mixed{} } // refused: which no array holds

//idlemesh:kernel
func returnsTooMuch() (out [1<<20 + 1]int32) { return } // refused: at most 4 MiB

//idlemesh:kernel
func (mixed) method() {} // refused: neither a method nor generic
