// Package replica keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/replica].
package replica

import (
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/serving/replica"
)

const MaxRequest = replica.MaxRequest

var (
	ErrFull     = replica.ErrFull
	ErrNoNode   = replica.ErrNoNode
	ErrTooLarge = replica.ErrTooLarge
)

type (
	Config   = replica.Config
	Event    = replica.Event
	Job      = replica.Job
	Launcher = replica.Launcher
	Mesh     = replica.Mesh
	Order    = replica.RequestGroup
	Pool     = replica.Pool
	Status   = replica.Status
)

func New(list func() []catalogue.Entry, launch replica.Launcher, c replica.Config) *replica.Pool {
	return replica.New(list, launch, c)
}
