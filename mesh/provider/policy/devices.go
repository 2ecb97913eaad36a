package policy

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"

	"idlemesh/ledger/record"
)

// For returns the policy of one device. An entry for the device's UUID takes precedence over one for its name.
func (p Policy) For(name, uuid string) Policy {
	for _, key := range []string{uuid, name} {
		if own, ok := p.Devices[key]; ok {
			own.Region = p.Region
			return own
		}
	}
	p.Devices = nil
	return p
}

// A deviceFile is an entry under the key devices. It is a policyFile of its own type, so that the decoder rejects
// unknown keys in it.
type deviceFile policyFile

var deviceName = regexp.MustCompile(`^(cpu|(cuda|opencl):\d+|sim:\w+|GPU-[0-9a-f-]{36})$`)

// devicePolicies returns the policy of each device that the decoded file f names. The text is that of the file.
func devicePolicies(text []byte, f policyFile) (map[string]Policy, error) {
	if len(f.Devices) > 2*record.MaxDevices {
		return nil, fmt.Errorf("the policy lists %d devices, the limit is %d", len(f.Devices), 2*record.MaxDevices)
	}
	var common map[string]yaml.Node
	var entries struct {
		Devices map[string]map[string]yaml.Node `yaml:"devices"`
	}
	for _, into := range []any{&common, &entries} {
		if err := yaml.Unmarshal(text, into); err != nil {
			return nil, oneLine(err)
		}
	}
	delete(common, "devices")
	all := map[string]Policy{}
	for _, name := range slices.Sorted(maps.Keys(entries.Devices)) {
		if !deviceName.MatchString(name) {
			return nil, fmt.Errorf("devices: %q is not a device: want a name such as cuda:1, or a GPU's UUID", name)
		}
		p, err := override(common, entries.Devices[name])
		if err != nil {
			return nil, fmt.Errorf("devices: %s: %w", name, err)
		}
		all[name] = p
	}
	return all, nil
}

// override returns the policy that has the common keys, except for those that a device replaces.
func override(common, own map[string]yaml.Node) (Policy, error) {
	for _, key := range []string{"region", "workloads", "own-kernels", "limits", "devices"} {
		if n, has := own[key]; has {
			return Policy{}, fmt.Errorf("line %d: %s applies to the whole node", n.Line, key)
		}
	}
	keys, merged := maps.Clone(common), yaml.Node{Kind: yaml.MappingNode}
	maps.Copy(keys, own)
	for key, value := range keys {
		merged.Content = append(merged.Content, scalar(key), &value)
	}
	var f policyFile
	if err := merged.Decode(&f); err != nil {
		return Policy{}, oneLine(err)
	}
	return f.policy()
}
