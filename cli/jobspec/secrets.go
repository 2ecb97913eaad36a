package jobspec

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// maxSecrets bounds all of a job's secrets in bytes.
const maxSecrets = 64 << 10

func setSecret(d *Options, s Setting) error { return AddSecret(&d.Secrets, s.dir, s.Text) }

// AddSecret reads the file of NAME=PATH.
func AddSecret(to *map[string][]byte, dir, text string) error {
	name, path, err := Pair(text)
	switch {
	case err != nil || path == "":
		return fmt.Errorf("%q: want NAME=PATH", text)
	case name == "." || name == ".." || strings.ContainsAny(name, "/\\"):
		return fmt.Errorf("%q: a name is one part of a path", name)
	}
	f, err := os.Open(from(dir, path))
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
		return fmt.Errorf("%s: secrets take more than %s: make large data an input", path, humanize.Size(maxSecrets))
	}
	if *to == nil {
		*to = map[string][]byte{}
	}
	(*to)[name] = b
	return nil
}

// ResolveNode finds the node that --node names by the start of its name. Secrets need one:
// the only node of a mesh needs no name.
func (d *Options) ResolveNode(ctx context.Context, cl *client.Client) error {
	if d.node == "" && len(d.Secrets) == 0 {
		return nil
	}
	nodes, err := nodesOf(ctx, cl)
	if err == nil && len(nodes) == 0 {
		if _, err = cl.Quote(ctx, d.Request); err == nil { // a gateway that has just started waits there
			nodes, err = nodesOf(ctx, cl)
		}
	}
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n wire.NodeInfo) bool { return !strings.HasPrefix(n.ID.String(), d.node) })
	switch {
	case len(nodes) == 1:
		d.Needs.Node, d.Holder = nodes[0].ID, nodes[0].Key
		return nil
	case len(nodes) == 0:
		return &term.Refusal{Status: 3, Text: fmt.Sprintf("submit: no node %s sells now", d.node), Next: "meshctl node status"}
	case d.node == "":
		return term.Usage("meshctl node status", "submit: --secret: %d nodes could run it, and secrets are sealed for one: name it with --node", len(nodes))
	}
	return term.Usage("meshctl node status", "submit: --node: %q is the start of %d nodes' names", d.node, len(nodes))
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
