package contract

import "strings"

// An Argument is part of an operator's schema. Its type is Tensor, Tensor?, Tensor[], bool, int or float.
type Argument struct{ Type, Name string }

// Arguments returns the operator's arguments in order.
func (o Operator) Arguments() (list []Argument) {
	text, _, _ := strings.Cut(o.Schema[1:], ")")
	for field := range strings.SplitSeq(text, ", ") {
		if kind, name, ok := strings.Cut(field, " "); ok {
			list = append(list, Argument{kind, name})
		}
	}
	return list
}
