// Package apikey keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/apikey].
package apikey

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/serving/apikey"
)

const Prefix = apikey.Prefix

var (
	ErrCap     = apikey.ErrCap
	ErrExists  = apikey.ErrExists
	ErrExpired = apikey.ErrExpired
	ErrUnknown = apikey.ErrUnknown
)

type (
	Key         = apikey.Key
	Meter       = apikey.Meter
	Picocredits = apikey.Picocredits
	Store       = apikey.Store
)

func In(home string) apikey.Store { return apikey.In(home) }

func NewMeter(s apikey.Store) *apikey.Meter { return apikey.NewMeter(s) }

func Price(work record.Work, rate record.Amount) apikey.Picocredits { return apikey.Price(work, rate) }
