package jobspec

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// WarnOfRegion tells the user if --region cannot bind the mesh's gateways. It says nothing in single-node mode, where
// the gateway has no address because it runs on the user's machine.
func (d *Options) WarnOfRegion(t term.Terminal, m record.Mesh) {
	if d.Needs.Region != "" && !m.HasRegions() && m.Gateways[0].Addr != "" {
		t.State("warning", "--region binds only providers, because this mesh's gateways declare no region; "+
			"a gateway anywhere may store and read the job's data")
	}
}

// ResolveMembers is like Resolve, and also accepts the names of gateways and keepers.
func (d *Options) ResolveMembers(ctx context.Context, cl *client.Client) (err error) {
	m := cl.Mesh().Value
	expand := func(text *string, among []record.Member) {
		if err == nil && *text != nearMe {
			*text, err = members.Expand(ctx, cl, *text, members.Node, wire.IDs(among))
		}
	}
	expand(&d.near, m.Gateways)
	for i := range d.delegatePrefixes {
		expand(&d.delegatePrefixes[i], m.Gateways)
	}
	for i := range d.auditorPrefixes {
		expand(&d.auditorPrefixes[i], m.Keepers)
	}
	return cmp.Or(err, d.Resolve(m))
}

// Resolve expands ID prefixes into full IDs. The prefixes in --near and --delegate must match gateways, and those in
// --audit must match keepers.
func (d *Options) Resolve(m record.Mesh) (err error) {
	if d.near != "" && d.near != nearMe {
		if d.Needs.Near, err = gatewayNamed(m, "near", d.near); err != nil {
			return err
		}
	}
	d.Delegates = nil
	for _, name := range d.delegatePrefixes {
		id, err := gatewayNamed(m, "delegate", name)
		if err != nil {
			return err
		}
		d.Delegates = append(d.Delegates, id)
	}
	d.Auditors = nil
	for _, name := range d.auditorPrefixes {
		id, err := memberNamed(m.Keepers, "audit", name, "self, any, none or a keeper")
		if err != nil {
			return err
		}
		d.Auditors = append(d.Auditors, id)
	}
	return nil
}

func gatewayNamed(m record.Mesh, flag, prefix string) (record.NodeID, error) {
	return memberNamed(m.Gateways, flag, prefix, "a gateway")
}

func memberNamed(list []record.Member, flag, prefix, want string) (record.NodeID, error) {
	var names []string
	var found []record.NodeID
	for _, x := range list {
		id := x.Key.ID()
		names = append(names, id.Short())
		if strings.HasPrefix(id.String(), prefix) {
			found = append(found, id)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return record.NodeID{}, term.Usage("", "submit: --%s: %q is not %s of this mesh; available: %s",
			flag, prefix, want, strings.Join(names, ", "))
	}
	return record.NodeID{}, term.Usage("", "submit: --%s: %q is ambiguous and matches %d nodes: %s",
		flag, prefix, len(found), strings.Join(names, ", "))
}

// JobPrefix parses a job ID or a prefix of one: an optional "j-" followed by 1 to 52 base32 characters of the job's
// reference.
func JobPrefix(s string) (string, error) {
	p := strings.TrimPrefix(s, "j-")
	if p == "" || len(p) > 52 || strings.Trim(p, "abcdefghijklmnopqrstuvwxyz234567") != "" {
		return "", term.Usage("meshctl job list",
			"invalid job ID %q: expected \"j-\" followed by 8 characters, or a prefix of such an ID", s)
	}
	return p, nil
}

// FindJob returns the caller's job whose reference starts with prefix. It fails unless exactly one job matches.
func FindJob(ctx context.Context, cl *client.Client, prefix string) (wire.JobInfo, error) {
	var found []wire.JobInfo
	for j, err := range cl.Jobs(ctx, wire.JobsRequest{Prefix: prefix, Limit: 2}) {
		if err != nil {
			return wire.JobInfo{}, err
		}
		found = append(found, j)
	}
	switch len(found) {
	case 0:
		return wire.JobInfo{}, &term.Refusal{
			Status: 5, Text: "none of your jobs starts with j-" + prefix, Next: "meshctl job list",
		}
	case 1:
		return found[0], nil
	}
	return wire.JobInfo{}, &term.Refusal{
		Status: 5, Next: "meshctl job list", Text: fmt.Sprintf("j-%s is ambiguous: it matches at least %s and %s",
			prefix, found[0].Job.JobID(), found[1].Job.JobID()),
	}
}

// FindJobIn finds a job of any tenant among the ledger's job entries, by a prefix of its reference.
func FindJobIn(jobs iter.Seq2[wire.Row, error], prefix string) (record.Ref, error) {
	var found []record.Ref
	for row, err := range jobs {
		if err != nil {
			return record.Ref{}, err
		}
		e, err := row.Open(record.TypeJob)
		if err != nil {
			return record.Ref{}, err
		}
		if r := e.Value.Job.Ref(); strings.HasPrefix(r.String(), prefix) {
			found = append(found, r)
		}
	}
	if len(found) != 1 {
		return record.Ref{}, &term.Refusal{
			Status: 5, Text: fmt.Sprintf("%d jobs in the ledger start with j-%s", len(found), prefix),
		}
	}
	return found[0], nil
}
