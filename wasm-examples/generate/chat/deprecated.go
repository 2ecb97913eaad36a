// Package chat keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/chattemplate].
package chat

import (
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/tokenizer"
)

type Template = chattemplate.Template

func New(t *tokenizer.Tokenizer) chattemplate.Template { return chattemplate.New(t) }

func Prompt(t *tokenizer.Tokenizer, system string, question string) (string, error) {
	return chattemplate.Prompt(t, system, question)
}
