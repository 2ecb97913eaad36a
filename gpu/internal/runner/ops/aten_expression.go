package ops

import (
	"slices"
	"strconv"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// expression evaluates a chain of elementwise operators that the client has fused. The attribute "program" lists words
// in postfix order: x0 to x2 for the inputs, numbers, and the names of functions.
func expression(c *call) *value {
	var stack []kernel.Expr
	pop := func() kernel.Expr {
		if len(stack) == 0 {
			abort.Errorf("a function of the program lacks an operand")
		}
		top := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		return top
	}
	words := c.Attribute("program").Strings
	if len(words) > kernel.MaxProgram {
		abort.Errorf("the program has more than %d words", kernel.MaxProgram)
	}
	for _, word := range words {
		var result kernel.Expr
		if f := unaryFunction(word); f != 0 {
			result = pop().Apply(f)
		} else if f := binaryFunction(word); f != 0 {
			right := pop()
			result = pop().Combine(f, right)
		} else {
			result = operandOf(word)
		}
		stack = append(stack, result)
	}
	if len(stack) != 1 {
		abort.Errorf("the program must leave one value")
	}
	operands := make([]*value, len(c.inputs))
	for i := range operands {
		operands[i] = c.float(i).Donate()
	}
	return c.Express(stack[0], operands...)
}

func operandOf(word string) kernel.Expr {
	if i := slices.Index([]string{"x0", "x1", "x2"}, word); i >= 0 {
		return machine.Arg(i)
	}
	x, err := strconv.ParseFloat(word, 64)
	if err != nil {
		abort.Errorf("the program has the unknown word %q", word)
	}
	return number(x)
}

// unaryFunction returns the kernel's function with a name, or zero.
func unaryFunction(name string) kernel.Function {
	names := []string{"abs", "exp", "log", "neg", "reciprocal", "sigmoid", "sqrt", "square", "tanh"}
	return [...]kernel.Function{0, kernel.Abs, kernel.Exp, kernel.Log, kernel.Neg, kernel.Reciprocal, kernel.Sigmoid,
		kernel.Sqrt, kernel.Square, kernel.Tanh}[1+slices.Index(names, name)]
}

// binaryFunction returns the kernel's function with a name, or zero.
func binaryFunction(name string) kernel.Function {
	names := []string{"add", "sub", "mul", "div", "minimum", "maximum"}
	return [...]kernel.Function{0, kernel.Plus, kernel.Minus, kernel.Times, kernel.Over, kernel.Least,
		kernel.Most}[1+slices.Index(names, name)]
}
