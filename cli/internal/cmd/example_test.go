package cmd_test

import (
	"context"
	"fmt"
	"os"
	"strings"

	"idlemesh/cli/internal/cmd"
)

func ExampleRun() {
	args := strings.Fields("meshctl completion bahs")
	status := cmd.Run(context.Background(), args, os.Stdin, os.Stdout, os.Stdout)
	fmt.Println("exit status", status)
	// Output:
	// meshctl: completion: unsupported shell "bahs": use bash, zsh or fish
	//   try: meshctl completion bash
	// exit status 2
}
