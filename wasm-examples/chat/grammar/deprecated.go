// Package grammar keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/grammar].
package grammar

import "idlemesh/gpu/model/grammar"

type State = grammar.State

func Compile(jsonSchema []byte) (*grammar.State, error) { return grammar.Compile(jsonSchema) }
