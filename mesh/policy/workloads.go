package policy

import (
	"errors"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/workload"
)

type workloads struct {
	Allow workloadList `yaml:"allow"`
	Deny  workloadList `yaml:"deny"`
}

type workloadList struct {
	Modules    []*yamlValue[record.ModuleHash] `yaml:"modules"`
	Publishers []*yamlValue[record.NodeID]     `yaml:"publishers"`
	Kinds      []*yamlValue[workload.Kind]     `yaml:"kinds"`
}

func (l workloadList) list() workload.List {
	return workload.List{Modules: values(l.Modules), Publishers: values(l.Publishers), Kinds: values(l.Kinds)}
}

func values[T any](list []*yamlValue[T]) (all []T) {
	for _, x := range list {
		if x != nil {
			all = append(all, x.v)
		}
	}
	return all
}

// hasEmptyItem reports whether a list has a null item. Skipping it could leave an allow list empty, which allows all.
func (l workloadList) hasEmptyItem() bool {
	return slices.Contains(l.Modules, nil) || slices.Contains(l.Publishers, nil) || slices.Contains(l.Kinds, nil)
}

func (w workloads) check(p Policy) error {
	switch n := p.Workloads.Len(); {
	case w.Allow.hasEmptyItem() || w.Deny.hasEmptyItem():
		return errors.New("workloads: an item is empty")
	case n > workload.MaxRules:
		return fmt.Errorf("workloads: the lists have %d items, the limit is %d", n, workload.MaxRules)
	// A tenant could otherwise reserve the device, submit a job that it refuses, and collect the node's guarantee.
	case n > 0 && p.Reservations.Price > 0:
		return errors.New("workloads cannot be combined with reservations, because a reserved device runs any job")
	}
	return nil
}

// onlyEmptyItems reports whether a list has items, all of which are null.
func onlyEmptyItems[T any](list []*yamlValue[T]) bool { return len(list) > 0 && len(values(list)) == 0 }

// checkAllowLists rejects a file whose allow lists are present but all empty. Removing the last trusted module would
// otherwise open the node to all code.
func checkAllowLists(text []byte, allow workload.List) error {
	var f struct {
		Workloads struct{ Allow map[string]yaml.Node }
	}
	if err := yaml.Unmarshal(text, &f); err != nil {
		return oneLine(err)
	}
	for _, key := range []string{"modules", "publishers", "kinds"} {
		n, given := f.Workloads.Allow[key]
		if given && len(allow.Modules)+len(allow.Publishers) == 0 && (key != "kinds" || len(allow.Kinds) == 0) {
			return fmt.Errorf("line %d: workloads: allow: %s is empty; list some, or remove the key to allow all",
				n.Line, key)
		}
	}
	return nil
}
