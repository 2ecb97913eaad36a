package cpu_test

import (
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/kerneltest"
)

func TestConformance(t *testing.T) { kerneltest.Run(t, cpu.New(0)) }
