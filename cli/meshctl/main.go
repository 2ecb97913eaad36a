// Command meshctl runs WebAssembly jobs on idle GPUs and sells idle GPU time.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"idlemesh/cli"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Restore the default handler after the first Ctrl-C, so that a second one kills a command that is stuck.
	context.AfterFunc(ctx, stop)
	code := cli.Run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}
