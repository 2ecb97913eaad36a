package op

import "idlemesh/gpu/kernel"

// An Expr is an elementwise formula for [Expression]. Its program may have 40 bytes, of which a constant takes five and
// any other step one. It may have four values on the stack.
type Expr struct{ code kernel.Expr }

// LoadA returns the element of operand A. An operand holds up to eight tensors of one shape, one after the other, and
// plane selects among them.
func LoadA(plane int) Expr { return Expr{kernel.Load(0, plane)} }

// LoadB returns the element of operand B in the given plane. See LoadA for planes.
func LoadB(plane int) Expr { return Expr{kernel.Load(1, plane)} }

// LoadC returns the element of operand C in the given plane. See LoadA for planes.
func LoadC(plane int) Expr { return Expr{kernel.Load(2, plane)} }

// Constant returns a number.
func Constant(v float32) Expr { return Expr{kernel.Constant(v)} }

// Apply returns f(x). The device refuses a function that has parameters.
func (x Expr) Apply(f UnaryFunc) Expr { return Expr{x.code.Apply(f.number())} }

// Combine returns f(x, y).
func (x Expr) Combine(f BinaryFunc, y Expr) Expr { return x.binary(f.number(), y) }

func (x Expr) binary(f kernel.Function, y Expr) Expr { return Expr{x.code.Combine(f, y.code)} }

// Add returns x + y.
func (x Expr) Add(y Expr) Expr { return x.binary(kernel.Plus, y) }

// Sub returns x - y.
func (x Expr) Sub(y Expr) Expr { return x.binary(kernel.Minus, y) }

// Mul returns x·y.
func (x Expr) Mul(y Expr) Expr { return x.binary(kernel.Times, y) }

// Div returns x/y.
func (x Expr) Div(y Expr) Expr { return x.binary(kernel.Over, y) }

// Compare returns 1 where the comparison of x with y holds, and 0 elsewhere.
func (x Expr) Compare(c Comparison, y Expr) Expr { return x.binary(c.number(), y) }

// Select returns no where x is zero, and yes elsewhere.
func (x Expr) Select(yes, no Expr) Expr { return Expr{x.code.Select(yes.code, no.code)} }
