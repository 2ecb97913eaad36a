// Command recovery is a module for TestRecovery that sleeps for the duration in its argument.
package main

import (
	"log"
	"os"
	"time"
)

func main() {
	d, err := time.ParseDuration(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	time.Sleep(d)
}
