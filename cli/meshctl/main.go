// Command meshctl runs WebAssembly jobs on idle GPUs and sells idle GPU time.
package main

import (
	"context"
	"os"

	"idlemesh/cli/internal/cmd"
	"idlemesh/cli/internal/interrupt"
)

func main() {
	args := takeArguments(os.Args)
	ctx, stop := interrupt.NotifyContext(context.Background())
	code := cmd.Run(ctx, args, os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
