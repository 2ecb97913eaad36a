// Primes counts the primes below its argument. It exports step, so the node can snapshot it between steps and another
// node can resume it.
package main

import (
	"fmt"
	"os"
	"strconv"
)

const numbersPerStep = 100_000

var (
	below        = 1_000_000
	next, primes = 2, 0
	small        []int // primes below 2^16, for trial division
)

func init() {
	if len(os.Args) > 1 {
		n, err := strconv.Atoi(os.Args[1])
		if err != nil {
			fmt.Fprintln(os.Stderr, "primes: want a number, not", os.Args[1])
			os.Exit(2)
		}
		below = n
	}
}

//go:wasmexport step
func step() bool {
	for end := min(next+numbersPerStep, below); next < end; next++ {
		if isPrime(next) {
			primes++
		}
	}
	fmt.Println("below", next, "there are", primes)
	return next < below
}

func isPrime(n int) bool {
	for _, p := range small {
		if p*p > n {
			break
		}
		if n%p == 0 {
			return false
		}
	}
	if n < 1<<16 {
		small = append(small, n)
	}
	return true
}

// main runs all steps when the program is built as a command.
func main() {
	for step() {
	}
}
