package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox/worker"
)

// cheatDir starts the name of the directory of a meshctl whose workers or node cheat. The cheat's name follows.
const cheatDir = "cheat-"

// mainOrCheat is meshctl. A worker inherits neither flags nor variables, so its executable's path selects the cheat.
func mainOrCheat() {
	exe, _ := os.Executable()
	name := strings.TrimPrefix(filepath.Base(filepath.Dir(exe)), cheatDir)
	var err error
	switch cheat, isWorker := meshtest.ModelCheats()[name], len(os.Args) > 1 && os.Args[1] == "worker"; {
	case isWorker && cheat != nil:
		err = worker.MainWith(context.Background(), cheat.Open)
	case isWorker && name == "gradient-bit": // The tests in cli/python use this one, which passes the self-test.
		err = worker.MainWith(context.Background(), meshtest.FlipGradientBit(100).Open)
	case isWorker && name == "skipped-steps": // So does this one.
		err = worker.MainWith(context.Background(), skipDenoisingSteps().Open)
	case isWorker && name == inflatedMemory:
		err = worker.MainWith(context.Background(), openOvercommitted)
	case slices.Contains(os.Args, "run") && (name == inflatedSpeed || name == farGateway):
		err = runModifiedNode(name, os.Args[2]) // The arguments start with --home.
	default:
		main()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// skipDenoisingSteps returns a cheat that computes nothing in every third step of Stable Diffusion. It knows a step by
// the convolution that ends it, which has four filters.
func skipDenoisingSteps() meshtest.Cheat {
	const latentChannels, unetChannels = 4, 32
	step := 0
	return func(c meshtest.Call) error {
		skips := step%3 == 2
		if c.Op == kernel.Conv2D && c.N == latentChannels && c.K == unetChannels {
			step++
		}
		if skips {
			return nil
		}
		return c.Honest()
	}
}
