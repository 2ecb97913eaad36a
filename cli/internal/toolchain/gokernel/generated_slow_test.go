//go:build slow

package gokernel_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
)

var (
	seedFlag    = flag.Uint64("seed", 1, "the seed of the generated kernels")
	kernelsFlag = flag.Int("kernels", 40, "the number of generated kernels")
)

// generatedStart is the part of the program that does not vary. It prints the result of each kernel for some inputs.
const generatedStart = `package main

import "fmt"

type pair struct {
	x int32
	y [3]uint8
}

func (p *pair) bump(n int32) int32 { p.x += n; p.y[n&1]++; return p.x }
func (p pair) mixed(q pair) pair   { return pair{q.x + int32(p.y[2]), [3]uint8{p.y[1], q.y[0], uint8(p.x)}} }
func same[T any](x T) T            { return x }

func report(f func(a, b uint64) uint64, a, b uint64) {
	defer func() {
		if recover() != nil {
			fmt.Println(a, b, "panic")
		}
	}()
	fmt.Println(a, b, f(a, b))
}

func main() {
	for _, f := range all {
		for i := range uint64(8) {
			report(f, i*i*i*0x9e3779b97f4a7c15, 3-i)
		}
	}
}
`

// A generator writes functions whose results the language defines. Their expressions have no effects.
type generator struct {
	*rand.Rand
	strings.Builder
	numbers []string // the integers that are in scope
	loops   int
	names   int
	helper  string // a function that the current one may call, or ""
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g *generator) integerType() string {
	return g.pick("int8", "uint8", "int16", "uint16", "int32", "uint32", "int", "uint64")
}

// index returns an index that is nearly always below n.
func (g *generator) index(n int) string {
	switch last := g.numbers[len(g.numbers)-1]; {
	case g.IntN(3) == 0:
		return fmt.Sprint(g.IntN(n))
	case g.IntN(20) == 0 && strings.HasPrefix(last, "i"):
		return last + g.pick("", "-1", "+1", "*2")
	}
	return fmt.Sprintf("%s%%%d", g.number(g.pick("uint8", "uint32", "uint"), 1), n)
}

// variable returns something that has an address, and its type.
func (g *generator) variable() (text, typ string) {
	switch g.IntN(9) {
	case 0:
		return g.pick("p", "q", "r") + ".x", "int32"
	case 1:
		return g.pick("p", "q", "r") + ".y[" + g.index(3) + "]", "uint8"
	case 2:
		return "small[" + g.index(4) + "]", "int16"
	case 3:
		return "large[" + g.index(70) + "]", "uint32"
	case 4:
		return "s[" + g.index(2) + "]", "uint32"
	}
	return g.pick("a", "b", "c"), "uint64"
}

func (g *generator) number(typ string, depth int) string {
	operand := func(typ string) string { return g.number(typ, depth-1) }
	if depth <= 0 {
		return fmt.Sprintf("%s(%s)", typ, g.pick(g.numbers[g.IntN(len(g.numbers))], g.numbers[len(g.numbers)-1]))
	}
	switch g.IntN(9) {
	case 0, 1:
		text, _ := g.variable()
		return fmt.Sprintf("%s(%s)", typ, text)
	case 2:
		return fmt.Sprintf("%s(%s)", typ, operand(g.integerType()))
	case 3:
		return fmt.Sprintf("(%s %s %d)", operand(typ), g.pick("+", "-", "*", "&", "/", "%"), 1+g.IntN(100))
	case 4:
		return fmt.Sprintf("(%s %s %s)", operand(typ), g.pick("<<", ">>"), g.pick("1", "7", g.index(70)))
	case 5:
		return fmt.Sprintf("%s(%s, %s)", g.pick("min", "max"), operand(typ), operand(typ))
	case 6:
		return fmt.Sprintf("%s(%s)", g.pick("-", "^", "same"), g.pick(operand(typ), "same["+typ+"](5)"))
	}
	return fmt.Sprintf("(%s %s %s)", operand(typ), g.pick("+", "-", "*", "&", "|", "^", "&^"), operand(typ))
}

func (g *generator) condition(depth int) string {
	if depth > 0 && g.IntN(2) == 0 {
		return fmt.Sprintf("%s(%s %s %s)", g.pick("", "!"), g.condition(depth-1), g.pick("&&", "||"), g.condition(depth-1))
	}
	typ := g.integerType()
	return fmt.Sprintf("%s %s %s", g.number(typ, 1), g.pick("<", "<=", ">", ">=", "!="), g.number(typ, 2))
}

func (g *generator) line(format string, args ...any) { fmt.Fprintf(g, format+"\n", args...) }

func (g *generator) block(depth int) {
	defer func(n int) { g.numbers = g.numbers[:n] }(len(g.numbers))
	for range 1 + g.IntN(4) {
		if depth > 0 && g.IntN(3) == 0 {
			g.compound(depth - 1)
		} else {
			g.simple()
		}
	}
}

func (g *generator) simple() {
	target, typ := g.variable()
	switch g.IntN(10) {
	case 0:
		other, otherType := g.variable()
		g.line("%s, %s = %s, %s", target, other, g.number(typ, 2), g.number(otherType, 2))
	case 1:
		g.names++
		g.line("v%d := %s; _ = v%[1]d", g.names, g.number(g.pick("int", "int32", "uint8"), 2))
		g.numbers = append(g.numbers, fmt.Sprint("v", g.names))
	case 2:
		g.line("%s", g.pick("p, q = q, p", "p = q.mixed(p)", "*r = r.mixed(q)", "r = &q", "r = &p", "s = large[7:11]",
			"s = spare[:]", "copy(s, large[8:])", "clear(s[1:])", "small = [4]int16{small[3], 1, small[0]}"))
	case 3:
		g.line("{ n := %s; n = %s.bump(n); c += uint64(n) }", g.number("int32", 2), g.pick("p", "r"))
	case 4:
		if g.helper != "" {
			g.line("a, c = %s(%s, %s)", g.helper, g.number("uint64", 1), g.number("uint64", 1))
			g.helper = ""
		}
	case 6:
		g.line("if %s { a %s= %s } %s", g.condition(0), g.pick("", "+"), g.number("uint64", 1),
			g.pick("", "else { a = b }", "else { c = a }", "else if b > c { a ^= c }", "else {}"))
	case 5:
		if g.loops > 0 {
			g.line("if %s { %s }", g.condition(1), g.pick("break", "continue", "break", "continue", "return RESULTS"))
		}
	default:
		g.line("%s %s= %s", target, g.pick("", "+", "^", "-"), g.number(typ, 3))
	}
}

func (g *generator) compound(depth int) {
	switch g.IntN(4) {
	case 0:
		g.line("if %s {", g.condition(2))
		g.block(depth)
		g.line("} else {")
		g.block(depth)
	case 1:
		g.line("switch %s & 3 {\ncase 1:", g.number(g.integerType(), 1))
		g.block(depth)
		g.line("%s\ndefault:", g.pick("", "fallthrough"))
		g.block(depth)
	default:
		g.names++
		header := g.pick("for # := range 3 {", "for # := 1; # < 4; #++ {", "for # := range s {", "for _, # := range q.y {",
			"for # := range 20 {", "for #, # # := 0, 0; # < 2; #++ { _ = # #", "for # := range uint8(b) % 5 {")
		name := fmt.Sprint("i", g.names)
		g.line("%s\n_ = %s", strings.NewReplacer("# #", name+"b", "#", name).Replace(header), name)
		g.numbers = append(g.numbers, name)
		g.loops++
		g.block(depth)
		g.loops--
		g.numbers = g.numbers[:len(g.numbers)-1]
	}
	g.line("}")
}

func (g *generator) function(signature, results string) string {
	g.Reset()
	g.numbers = []string{"a", "b", "c"}
	g.line("func %s {", signature)
	g.line("c := a ^ b; p, q := pair{x: int32(a)}, pair{y: [3]uint8{1, uint8(b)}}; r := &p")
	g.line("var small [4]int16; var large [70]uint32; var spare [2]uint32; s := spare[:]")
	g.block(3)
	g.block(3)
	g.line("for _, x := range large { c = c*3 + uint64(x) }")
	g.line("for _, x := range small { c = c*3 + uint64(x) }")
	g.line("c += uint64(p.x) + uint64(q.x)<<8 + uint64(r.y[0]) + uint64(q.y[1]) + uint64(s[1])\nreturn RESULTS\n}")
	return strings.ReplaceAll(g.String(), "RESULTS", results)
}

// Slow: It runs the Go compiler twice.
func TestGeneratedKernelsHaveTheResultsOfGo(t *testing.T) {
	g, source, names := generator{Rand: rand.New(rand.NewPCG(*seedFlag, 0))}, generatedStart, []string{}
	for i := range *kernelsFlag {
		g.helper = ""
		source += g.function(fmt.Sprintf("h%d(a, b uint64) (uint64, uint64)", i), "b + c, a")
		g.helper, names = fmt.Sprint("h", i), append(names, fmt.Sprint("k", i))
		source += "//idlemesh:kernel\n" + g.function(names[i]+"(a, b uint64) uint64", "a + 3*b + 5*c")
	}
	source += "var all = []func(a, b uint64) uint64{" + strings.Join(names, ", ") + "}\n"
	path := filepath.Join(t.ArtifactDir(), "main.go")
	must(0, os.WriteFile(path, []byte(source), 0o600))
	native := exec.Command("go", "run", path)
	native.Stderr = t.Output()
	lines := slices.Collect(strings.Lines(string(must(native.Output()))))
	kernels, device := must(translate(t, path)), openDevice(t, "cpu")
	call := kernel.Map{Items: 1, RowSize: 8, Rows: kernel.Operand{Buffer: must(device.Alloc(8))}}
	for i, line := range lines {
		var a, b uint64
		var want string
		must(fmt.Sscan(line, &a, &b, &want))
		name, have, row := names[i*len(names)/len(lines)], "panic", make([]byte, 8)
		call.Arguments = append(number(a), number(b)...)
		if err := custom.Run(device, kernels[name], &call); err == nil {
			must(0, device.Read(call.Rows.Buffer, 0, row))
			have = fmt.Sprint(toWords(row)[0])
		}
		if have != want {
			t.Errorf("%s(%d, %d) is %s, want %s; the flag -artifacts keeps the program", name, a, b, have, want)
		}
	}
}
