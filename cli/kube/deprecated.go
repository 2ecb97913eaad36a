// Package kube keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/provider/kube].
package kube

import "idlemesh/mesh/provider/kube"

type (
	Config = kube.Config
	Sensor = kube.Sensor
)

func Open(c kube.Config) (*kube.Sensor, error) { return kube.Open(c) }
