package policy

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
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
		all = append(all, x.or(*new(T)))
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
