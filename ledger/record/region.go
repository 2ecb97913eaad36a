package record

import (
	"slices"
	"strings"
)

// InRegion reports whether a region is the wanted region or a subregion of it, ignoring case. For example, eu-west is
// in eu. Every region is in the empty one.
func InRegion(region, want string) bool {
	if want == "" {
		return true
	}
	part, ok := strings.CutPrefix(strings.ToLower(region), strings.ToLower(want))
	return ok && (part == "" || part[0] == '-')
}

// HasRegions reports whether any of the mesh's gateways declares a region.
func (m Mesh) HasRegions() bool {
	return slices.ContainsFunc(m.Gateways, func(g Member) bool { return m.Region(g.Key.ID()) != "" })
}

// MayHold reports whether a gateway or keeper may store or read the data of a job that is bound to a region. Until a
// gateway declares a region, a job's region binds only providers. Only gateways have regions, so a keeper then
// qualifies only if it is also a gateway.
func (m Mesh) MayHold(node NodeID, region string) bool {
	return region == "" || !m.HasRegions() || InRegion(m.Region(node), region)
}

// OutsideRegion returns a gateway or auditor of job j that may not hold its data, if there is one.
func (m Mesh) OutsideRegion(j Job) (NodeID, bool) {
	readers := j.Gateways()
	for _, k := range m.Judges(j) {
		readers = append(readers, k.ID())
	}
	for _, id := range readers {
		if !m.MayHold(id, j.Needs.Region) {
			return id, true
		}
	}
	return NodeID{}, false
}
