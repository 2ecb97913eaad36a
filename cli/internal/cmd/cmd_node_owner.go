package cmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// ownerCommands returns the pause, drain and resume commands, with which the machine's owner controls the running
// node.
func (t commands) ownerCommands() []*cli.Command {
	var all []*cli.Command
	for _, w := range []struct {
		name, usage string
		wish        policy.OwnerCommand
	}{
		{
			"pause",
			"Reclaim the devices until you resume, even after a restart; running tasks move to other nodes, " +
				"and pay you up to their last snapshot, or for all work so far if they have none",
			policy.Pause,
		},
		{"drain", "Let running tasks finish and accept no new ones", policy.Drain},
		{"resume", "Accept tasks again after a pause or drain", policy.Sell},
	} {
		command := &cli.Command{Name: w.name, Usage: w.usage,
			Description: fmt.Sprintf("meshctl node %s\nmeshctl node %[1]s -o json", w.name),
			Action: term.NoOperands(func(c *cli.Context) error {
				return t.sendOwnerCommand(c, w.wish)
			})}
		switch w.wish {
		case policy.Drain:
			t.acceptNodeOperand(command, record.DrainNode, "drained")
		case policy.Sell:
			t.acceptNodeOperand(command, record.ResumeNode, "resumed")
		}
		all = append(all, command)
	}
	return append(all, t.retireCommand())
}

// pauseFile returns the file that exists while the owner has paused the node of a home.
func pauseFile(home string) string { return filepath.Join(home, "paused") }

// sendOwnerCommand asks the home's running node to pause, drain or resume, and prints the resulting state. Resuming
// also works while no node is running, by removing the pause file.
func (t commands) sendOwnerCommand(c *cli.Context, w policy.OwnerCommand) error {
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	m, base, err := localnode.OwnMesh(dir)
	if err == nil && w == policy.Sell && os.Remove(pauseFile(dir)) == nil && !localnode.IsLocked(base) {
		t.State("resumed", "no node is running; it will take tasks again from its next start")
		return nil
	}
	if err != nil {
		return err
	}
	key, err := identity.Open(localnode.KeyFile(dir))
	if err != nil {
		return err
	}
	var o wire.Offer
	var duties wire.DutiesReply
	err = localnode.User{Home: dir, Key: key}.Own(c.Context, m, base,
		func(ctx context.Context, cl *client.Client, id record.NodeID) error {
			// A node that has just started may still be opening its device.
			err := client.Retry(ctx, func() (err error) {
				o, err = cl.Wish(ctx, id, uint8(w))
				return err
			})
			if err == nil && w != policy.Sell {
				duties, _ = cl.Duties(ctx, id) // An older node does not say what it may owe.
			}
			return err
		})
	if err != nil {
		return err
	}
	if w == policy.Pause {
		defer t.Hint("next", "meshctl node resume ends the pause")
	}
	if duties.MayOwe > 0 {
		warning := ledgerview.DeliveryWarning(duties.MayOwe, m.Value.Params.Team)
		defer t.State("warning", warning+" · meshctl node status lists what is undelivered")
	}
	return term.Show(t.Terminal, c, o, []term.Column[wire.Offer]{
		{Head: "device", Cell: func(o wire.Offer) string { return term.Device(o.Device) }},
		{Head: "state", Cell: offerState},
		{Head: "running", Cell: func(o wire.Offer) string { return fmt.Sprintf("%d of %d slots", o.Leases, o.Slots) }},
	})
}

// offerState returns a device's state and, if it is not for sale, the reason.
func offerState(o wire.Offer) string {
	if o.Why == "" {
		return o.State
	}
	return o.State + ": " + o.Why
}
