// Probe runs the actions given as its arguments, in order.
package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"idlemesh/sandbox/guest"
)

func main() {
	for _, a := range os.Args[1:] {
		action, text, _ := strings.Cut(a, "=")
		if err := do(action, text); err != nil {
			fmt.Fprintln(os.Stderr, "probe:", err)
			os.Exit(70)
		}
	}
}

func do(action, text string) error {
	switch action {
	case "say":
		fmt.Println(text)
	case "serve": // Reply with text followed by the request.
		guest.Serve(func(request []byte) []byte { return append([]byte(text), request...) })
	case "half":
		fmt.Print(text)
	case "err":
		fmt.Fprintln(os.Stderr, text)
	case "env":
		fmt.Println(os.Getenv(text))
	case "cat":
		b, err := os.ReadFile(text)
		if err != nil {
			return err
		}
		os.Stdout.Write(b)
	case "size":
		b, err := os.ReadFile(text)
		if err != nil {
			return err
		}
		fmt.Println(len(b))
	case "list":
		names, err := os.ReadDir(text)
		if err != nil {
			return err
		}
		for _, n := range names {
			fmt.Println(n.Name())
		}
	case "out":
		name, content, _ := strings.Cut(text, "=")
		if i := strings.LastIndexByte(name, '/'); i > 0 {
			if err := os.MkdirAll("/out/"+name[:i], 0o755); err != nil {
				return err
			}
		}
		return os.WriteFile("/out/"+name, []byte(content), 0o644)
	case "exit":
		n, err := strconv.Atoi(text)
		if err != nil {
			return err
		}
		os.Exit(n)
	case "many":
		n, err := strconv.Atoi(text)
		for i := range n {
			fmt.Println("line", i)
		}
		return err
	case "work": // Run n million iterations.
		n, err := strconv.Atoi(text)
		x := uint32(1)
		for range n * 1_000_000 {
			x ^= x << 13
			x ^= x >> 17
			x ^= x << 5
		}
		if x == 0 {
			fmt.Println("never")
		}
		return err
	case "spin":
		for {
		}
	case "panic":
		panic(text)
	default:
		return fmt.Errorf("unknown action %q", action)
	}
	return nil
}
