package cmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
)

func (t commands) cleanCommand() *cli.Command {
	return &cli.Command{
		Name: "clean", Usage: "Delete cached inputs and compiled modules; tasks, outputs and saved states stay",
		Description: "meshctl node clean\nmeshctl node clean -o json", Action: term.NoOperands(t.nodeClean),
	}
}

func (t commands) nodeClean(c *cli.Context) error {
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	ofNode, err := freeNodeCaches(c.Context, home)
	if err != nil {
		return err
	}
	ofCommands, err := localnode.FreeCommandCaches(home)
	if err != nil {
		return err
	}
	v := struct {
		Freed uint64 `json:"freed_bytes"`
	}{ofNode + ofCommands}
	if done, err := t.Encode(c, v); done {
		return err
	}
	_, err = fmt.Fprintf(t.Out, "freed %s\n", humanize.Size(v.Freed))
	return err
}

// freeNodeCaches asks the home's node to free its caches. If no node runs, it holds the node's lock and frees them
// itself.
func freeNodeCaches(ctx context.Context, home string) (freed uint64, err error) {
	m, base, err := (&health{home: home}).meshAndDir()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	lock, err := lockUnlessRunning(ctx, base)
	if err == nil {
		freed, err = node.FreeCaches(base)
		return freed, errors.Join(err, lock.Release())
	} else if !errors.Is(err, localnode.ErrTaken) {
		return 0, err
	}
	key, err := identity.Open(localnode.KeyFile(home))
	if err != nil {
		return 0, err
	}
	err = localnode.User{Home: home, Key: key}.Own(ctx, m, base,
		func(ctx context.Context, cl *client.Client, id record.NodeID) (err error) {
			freed, err = cl.FreeCaches(ctx, id)
			return err
		})
	if wire.IsUnknownRPC(err) {
		return 0, &term.Refusal{Status: 1, Text: "the running node is too old to free its caches",
			Next: "meshctl node stop, and then meshctl node clean"}
	}
	return freed, err
}

// lockUnlessRunning takes a node's lock, or returns localnode.ErrTaken if the node runs. It waits for a node that is
// starting or stopping, because that holds the lock but cannot be asked.
func lockUnlessRunning(ctx context.Context, base string) (*localnode.NodeLock, error) {
	const longestStart = 30 * time.Second
	for end := time.Now().Add(longestStart); time.Now().Before(end); {
		lock, err := localnode.TakeNodeLock(base)
		if _, isRunning := localnode.FindHolder(base); isRunning || !errors.Is(err, localnode.ErrTaken) {
			return lock, err
		}
		if !delay.Sleep(ctx, localnode.PollInterval) {
			return nil, ctx.Err()
		}
	}
	return nil, localnode.Silent(base)
}
