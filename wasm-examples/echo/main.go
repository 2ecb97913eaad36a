// Echo is a service that returns each request, prefixed with a counter.
package main

import (
	"fmt"

	"idlemesh/sandbox/guest"
)

func main() {
	n := 0
	guest.Serve(func(request []byte) []byte {
		n++
		return fmt.Appendf(nil, "%d: %s\n", n, request)
	})
}
