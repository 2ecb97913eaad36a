// Package openai keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/openai].
package openai

import "idlemesh/mesh/serving/openai"

type (
	API    = openai.API
	Answer = openai.Answer
	Client = openai.Client
)
