package jinja

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

func (r *renderer) equal(a, b any) bool {
	r.enter()
	defer r.leave()
	if x, ok := a.(int); ok {
		if y, ok := b.(int); ok {
			return x == y
		}
	}
	if x, ok := number(a); ok {
		y, ok := number(b)
		return ok && x == y
	}
	if typeName(a) != typeName(b) {
		return false
	}
	switch a := a.(type) {
	case undefined:
		return true
	case function:
		return false
	case string:
		r.step(min(len(a), len(b.(string))) / bytesPerStep)
	case *dict:
		other := b.(*dict)
		return len(a.keys) == len(other.keys) && !slices.ContainsFunc(a.keys, func(key any) bool {
			r.scan(key)
			v, ok := other.get(key)
			return !ok || !r.equal(a.values[key], v)
		})
	}
	if x, ok := sequence(a); ok {
		y, _ := sequence(b)
		return slices.EqualFunc(x, y, r.equal)
	}
	return a == b
}

func (r *renderer) compare(a, b any) int {
	r.enter()
	defer r.leave()
	defined(a, b)
	x, isNumber := number(a)
	if y, ok := number(b); ok && isNumber {
		return cmp.Compare(x, y)
	}
	if typeName(a) == typeName(b) {
		if s, ok := a.(string); ok {
			r.scan(a)
			return strings.Compare(s, b.(string))
		}
		if x, ok := sequence(a); ok {
			y, _ := sequence(b)
			return slices.CompareFunc(x, y, r.compare)
		}
	}
	fail("cannot compare a %s with a %s", typeName(a), typeName(b))
	return 0
}

func (r *renderer) contains(container, v any) bool {
	r.scan(container, v)
	switch container := container.(type) {
	case string:
		part, ok := v.(string)
		if !ok {
			fail("cannot look for a %s in a str", typeName(v))
		}
		return strings.Contains(container, part)
	case *dict:
		if !hashable(v) {
			fail("a %s cannot be a key", typeName(v))
		}
		_, ok := container.get(v)
		return ok
	}
	return slices.ContainsFunc(r.iterate(container), func(item any) bool { return r.equal(item, v) })
}

func (r *renderer) relation(operator string, a, b any) bool {
	switch operator {
	case "==", "!=":
		return r.equal(a, b) == (operator == "==")
	case "in", "not in":
		return r.contains(b, a) == (operator == "in")
	case "<", ">=":
		return r.compare(a, b) < 0 == (operator == "<")
	}
	return r.compare(a, b) > 0 == (operator == ">")
}

func (r *renderer) arithmetic(operator string, a, b any) any {
	if operator == "~" {
		a, b, operator = r.str(a), r.str(b), "+"
	}
	text, isText := a.(string)
	if isText && operator == "%" {
		return r.percentFormat(text, b)
	}
	defined(a, b)
	x, aIsNumber := number(a)
	y, bIsNumber := number(b)
	items, isSequence := sequence(a)
	count, isCount := integer(b)
	count = min(max(count, 0), maxString+1)
	switch sameType := typeName(a) == typeName(b); {
	case aIsNumber && bIsNumber:
		return numeric(operator, a, b, x, y)
	case operator == "*" && aIsNumber && (typeName(b) == "str" || typeName(b) == "list"):
		return r.arithmetic("*", b, a)
	case operator == "+" && isText && sameType:
		r.allocate(len(text) + len(b.(string)))
		return text + b.(string)
	case operator == "*" && isText && isCount:
		r.allocate(len(text) * count)
		return strings.Repeat(text, count)
	case operator == "+" && isSequence && sameType:
		more, _ := sequence(b)
		r.allocate(elementSize * (len(items) + len(more)))
		if _, ok := a.(tuple); ok {
			return tuple(slices.Concat(items, more))
		}
		return slices.Concat(items, more)
	case operator == "*" && isSequence && isCount:
		r.allocate(elementSize * len(items) * count)
		return slices.Repeat(items, count)
	}
	fail("cannot apply %s to a %s and a %s", operator, typeName(a), typeName(b))
	return nil
}

// numeric applies an operator to the numbers a and b, whose values as floats are x and y. Division rounds down, as
// in Python.
func numeric(operator string, a, b any, x, y float64) any {
	i, aIsInteger := integer(a)
	j, bIsInteger := integer(b)
	pick := func(exact func() int, approximate float64) any {
		if aIsInteger && bIsInteger && math.Abs(approximate) < 1<<62 {
			return exact()
		}
		return approximate
	}
	switch {
	case operator == "+":
		return pick(func() int { return i + j }, x+y)
	case operator == "-":
		return pick(func() int { return i - j }, x-y)
	case operator == "*":
		return pick(func() int { return i * j }, x*y)
	case operator == "**" && y < 0:
		return math.Pow(x, y)
	case operator == "**":
		return pick(func() int { return int(math.Round(math.Pow(x, y))) }, math.Pow(x, y))
	case y == 0:
		fail("division by zero")
	case operator == "//":
		return pick(func() int { return (i - (i%j+j)%j) / j }, math.Floor(x/y))
	case operator == "%":
		return pick(func() int { return (i%j + j) % j }, math.Mod(math.Mod(x, y)+y, y))
	}
	return x / y
}
