// Command echo prints its arguments. Like meshctl, it links against glibc and a third-party module.
package main

import (
	"fmt"
	"os"
	_ "os/user"
	"strings"

	_ "golang.org/x/sync/errgroup"
)

func main() { fmt.Println(strings.Join(os.Args[1:], " ")) }
