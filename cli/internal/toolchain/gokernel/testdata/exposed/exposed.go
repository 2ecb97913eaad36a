// Package exposed has kernels whose variables the module could change through a pointer.
package exposed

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
func passedGlobal() int { return sorted[0] } // refused: might change through the pointer or slice that exposed.go:15

//idlemesh:kernel
func leakedGlobal() int { return leak()[0] }
