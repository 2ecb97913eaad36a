// Command fastkernel is a module whose commands a GPU gives to the named fast kernel. It prints that name, and then a
// hash of the results. Without a name, it lists the fast kernels.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

func main() {
	columns := flag.Uint("n", 0, "give the commands this N instead of the one that the kernel's trial has")
	flag.Parse()
	name := flag.Arg(0)
	if name == "" {
		fmt.Println(strings.Join(simt.FastNames(), "\n"))
		return
	}
	fmt.Println(name)
	cmds := commandsFor(name)
	for i := 0; i < len(cmds) && *columns > 0; i++ {
		cmds[i].N = uint32(*columns)
	}
	results, err := selftest.NewCase(name, selftest.Ordinary, cmds...).Run(device{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%x\n", sha256.Sum256(results))
}

// commandsFor returns the smallest commands of a kernel's trial that are large enough for it.
func commandsFor(name string) []kernel.Command {
	for _, c := range simt.TrialCases(name, true) {
		cmds := c.Commands
		for i := range cmds {
			cmd := &cmds[i]
			for _, o := range []*kernel.Operand{&cmd.Dst, &cmd.A, &cmd.B, &cmd.C} {
				o.Buffer = min(o.Buffer, 1) * selftest.Present.Buffer
			}
			if base := cmd.BaseOp(); cmd.M >= 512 && (base == kernel.Gemm || base == kernel.GemmGGUF) {
				cmd.K = min(cmd.K, 256) // The choice of a kernel for a large matmul depends on M and N.
			}
		}
		if isTried(name, cmds) {
			return cmds
		}
	}
	log.Fatalf("no command uses %s", name)
	return nil
}

// isTried reports whether a tuner would try the named kernel for cmds.
func isTried(name string, cmds []kernel.Command) (tried bool) {
	t := simt.Tuner{Plan: new(simt.Plan), Prepare: func(candidate string) error {
		tried = tried || candidate == name
		return errors.ErrUnsupported
	}}
	t.Tune(cmds)
	return tried
}

// A device is the module's device as a selftest.Device.
type device struct{ guest.Device }

func (d device) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	_, err := d.Submit(cmds)
	return err
}
