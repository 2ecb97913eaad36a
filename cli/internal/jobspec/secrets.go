package jobspec

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// maxSecrets is the maximum total size of a job's secrets in bytes.
const maxSecrets = 64 << 10

func setSecret(d *Options, s Setting) error { return AddSecret(&d.Secrets, s.dir, s.Text) }

// AddSecret parses text as NAME=PATH and stores the file's contents in *to under NAME. A relative PATH is resolved
// against dir.
func AddSecret(to *map[string][]byte, dir, text string) error {
	name, path, err := Pair(text)
	switch {
	case err != nil || path == "":
		return fmt.Errorf("%q: expected NAME=PATH", text)
	case !IsFileName(name):
		return fmt.Errorf("%q: the name must be a single path element", name)
	}
	f, err := os.Open(fitting.ResolvePath(dir, path))
	if err != nil {
		return term.PlainError(err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxSecrets+1))
	if err != nil {
		return term.PlainError(err)
	}
	all := len(b)
	for _, other := range *to {
		all += len(other)
	}
	if all > maxSecrets {
		return fmt.Errorf("%s: secrets exceed %s in total; pass large data with --input",
			path, humanize.Size(maxSecrets))
	}
	if *to == nil {
		*to = map[string][]byte{}
	}
	(*to)[name] = b
	return nil
}

// ResolveNode expands the names and prefixes given to --node and --provider. A job with secrets must be pinned to one
// node, which is chosen automatically if the mesh has only one.
func (d *Options) ResolveNode(ctx context.Context, cl *client.Client) error {
	if err := d.resolveProviders(ctx, cl); err != nil || d.node == "" && len(d.Secrets) == 0 {
		return err
	}
	nodes, err := d.connectedNodes(ctx, cl)
	if err != nil {
		return err
	}
	prefix, err := members.Expand(ctx, cl, d.node, members.Node, idsOf(nodes))
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n wire.NodeInfo) bool { return !strings.HasPrefix(n.ID.String(), prefix) })
	switch {
	case len(nodes) == 1:
		d.Needs.Node, d.Holder = nodes[0].ID, nodes[0].Key
		return nil
	case len(nodes) == 0:
		return &term.Refusal{
			Status: 3, Text: fmt.Sprintf("submit: no node %s is available", d.node), Next: "meshctl node status",
		}
	case d.node == "":
		return term.Usage("meshctl node status",
			"submit: --secret: %d nodes could run the job, but secrets are encrypted for a single node; choose one with --node",
			len(nodes))
	}
	return term.Usage("meshctl node status", "submit: --node: %q is ambiguous and matches %d nodes", d.node, len(nodes))
}

func idsOf(nodes []wire.NodeInfo) (ids []record.NodeID) {
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}
	return ids
}

func nodesOf(ctx context.Context, cl *client.Client) (all []wire.NodeInfo, _ error) {
	for n, err := range cl.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		all = append(all, n)
	}
	return all, nil
}

// connectedNodes lists the mesh's providers.
func (d *Options) connectedNodes(ctx context.Context, cl *client.Client) ([]wire.NodeInfo, error) {
	nodes, err := nodesOf(ctx, cl)
	if err == nil && len(nodes) == 0 {
		// Request a quote first. If the gateway has just started, this waits until the nodes have advertised.
		if _, err = cl.Quote(ctx, d.Request); err == nil {
			nodes, err = nodesOf(ctx, cl)
		}
	}
	return nodes, err
}
