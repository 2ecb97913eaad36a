package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"idlemesh/cli/internal/localnode"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
)

// A host holds the facts about this machine that decide which questions setup asks.
type host struct {
	memory    policy.HostMemory
	sellsCPU  bool
	isDesktop bool
}

func describeHost() host {
	var machine provider.LocalMachine
	hasDisplay := runtime.GOOS != "linux" || os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
	return host{
		memory: machine.Memory(), sellsCPU: localnode.CountGPUs() == 0,
		isDesktop: hasDisplay && os.Getenv("SSH_CONNECTION") == "",
	}
}

// sharing asks how the node shares the machine with its owner, and writes the answers to the policy file at path.
//
// Existing scripts answer setup's other questions in order or with flags. So that they keep working, the questions
// about sharing come last, need no answer, and are skipped if flags have answered all the others. A node that is
// already running reloads the file.
func (q prompter) sharing(path string, h host, servesStrangers bool) error {
	if q.answers == nil || q.c.IsSet("floor") && q.c.IsSet("hours") && q.c.IsSet("service") {
		return nil
	}
	p, err := readPolicyDraft(path)
	if err != nil {
		return err
	}
	if h.sellsCPU && !q.c.IsSet("memory") {
		err = q.askMemory(p, h.memory)
	}
	if err == nil && h.isDesktop && p.Presence.On == 0 && !q.c.IsSet("reclaim-on") {
		err = q.proposeReclaim(p)
	}
	if err == nil && servesStrangers && !h.sellsCPU && p.OwnKernels == policy.KernelsByDefault {
		err = q.askOwnKernels(p)
	}
	if errors.Is(err, errInputEnded) {
		fmt.Fprintln(q.t.Err)
	} else if err != nil {
		return err
	}
	return p.write()
}

func (q prompter) askMemory(p *policyDraft, m policy.HostMemory) error {
	question := fmt.Sprintf("Memory to offer, of this machine's %s (you get it back when you run short) [%s]:",
		humanize.Size(m.Total), humanize.Size(cmp.Or(p.Limits.Memory, m.ForSale())))
	return q.ask("memory", question, func(answer string) error { return p.amend("memory", policy.Change{Memory: answer}) })
}

// askOwnKernels leaves the policy unchanged after an empty answer, so that a later setup asks again.
func (q prompter) askOwnKernels(p *policyDraft) error {
	const question = "Let strangers run their own kernels? That brings more jobs, but code that they have shaped " +
		"reaches your GPU driver's compiler. [y/N]"
	return q.ask("own-kernels", question, func(answer string) error {
		wanted, err := parseConsent(answer)
		if err != nil || answer == "" {
			return err
		}
		return p.amend("own-kernels", policy.Change{OwnKernels: strconv.FormatBool(wanted)})
	})
}

func (q prompter) proposeReclaim(p *policyDraft) error {
	const question = "Stop tasks while you use the keyboard or mouse, a full-screen application or the battery? [Y/n]"
	return q.ask("reclaim-on", question, func(answer string) error {
		if wanted, err := parseConsent(answer); err != nil || !wanted {
			return err
		}
		return p.amend("reclaim-on", policy.Change{ReclaimOn: "input,fullscreen,battery"})
	})
}
